//! The macro behind the list of objects.

/// Declares `Object` and `PlainObjects`. Each variant has the name of its `Kind`, and its type has a field `metadata`
/// and a function `decode`.
macro_rules! objects {
    (
        indexed { $($indexed:ident($indexed_type:ty),)+ }
        plain { $($table:ident: $plain:ident($plain_type:ty),)+ }
    ) => {
        #[derive(Clone, Debug)]
        pub enum Object {
            $($indexed($indexed_type),)+
            $($plain($plain_type),)+
            /// Any kind in `ROUTE_KINDS`.
            GatewayRoute(Box<RouteObject>),
            ReadyPolicy(ReadyPolicy),
            /// A policy with an invalid selector or scope: the workloads that it applies to are unknown.
            UnreadablePolicy(Kind, Metadata),
        }

        impl Object {
            fn identity(&self) -> (Kind, &Metadata) {
                match self {
                    $(Self::$indexed(it) => (Kind::$indexed, &it.metadata),)+
                    $(Self::$plain(it) => (Kind::$plain, &it.metadata),)+
                    Self::GatewayRoute(it) => (it.route.owner.kind, &it.metadata),
                    Self::ReadyPolicy(it) => (Kind::Authorization, &it.metadata),
                    Self::UnreadablePolicy(kind, metadata) => (*kind, metadata),
                }
            }

            fn decode_as(kind: Kind, metadata: Metadata, root: &Field<'_>, found: &mut Diagnostics) -> Option<Self> {
                Some(match kind {
                    $(Kind::$indexed => Self::$indexed($indexed::decode(metadata, root, found)?.into()),)+
                    $(Kind::$plain => Self::$plain(<$plain_type>::decode(metadata, root, found)?),)+
                    _ if ROUTE_KINDS.contains(&kind) => {
                        Self::GatewayRoute(RouteObject::decode(kind, metadata, root, found)?.into())
                    }
                    _ => return None,
                })
            }
        }

        /// Objects that are only looked up by name.
        #[derive(Default)]
        pub struct PlainObjects {
            $(pub $table: Table<$plain_type>,)+
        }

        impl PlainObjects {
            /// Adds, replaces or removes an object. Returns whether that changed anything.
            pub(super) fn set(&mut self, kind: Kind, name: &ObjectName, new: Option<Object>) -> bool {
                match (kind, new) {
                    $((_, Some(Object::$plain(new))) => self.$table.set(name, Some(new)),)+
                    $((Kind::$plain, None) => self.$table.set(name, None),)+
                    _ => false,
                }
            }
        }
    };
}
pub(super) use objects;
