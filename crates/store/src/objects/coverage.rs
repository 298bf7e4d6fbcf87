//! The coverage of a version that cannot be used, because it is too large, has caused a crash or is
//! not understood: its guards, and the hosts, paths, listeners or workloads that it names. A coverage
//! is never served. It can only make requests fail closed.

mod ingress;
mod policies;

use super::{
    Diagnostics, Element, Field, Gateway, Kind, ListenerSet, Metadata, Object, ObjectName,
    RouteObject,
};
use crate::routes::guards::abbreviated;

/// If an object has more paths than this, all of its namespace's paths on its hosts fail closed.
const MAX_PATHS: usize = 10_000;
const MAX_ANNOTATIONS: usize = 1000;
/// The maximum annotation size in bytes. An abridged coverage keeps only the digest of a longer
/// value.
const MAX_ANNOTATION: usize = 512;

/// How much of a document is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DocumentExtent {
    Whole,
    /// The object is too large or has caused a crash, so its long values are not parsed again.
    Abridged,
}

#[derive(Clone, Debug)]
pub struct Coverage {
    /// The object without its backends. A policy is in its denying form.
    object: Object,
    unreadable: UnreadableParts,
}

/// The parts of an object that its coverage could not read.
#[derive(Clone, Debug, Default)]
struct UnreadableParts {
    /// A host cannot be read.
    has_unknown_host: bool,
    /// There are too many paths, or a guarded one cannot be read. The coverage then includes all of
    /// the namespace's paths on its hosts.
    has_unknown_paths: bool,
}

impl Coverage {
    /// Reads the coverage of `document`. `namespace` is the default namespace.
    ///
    /// Returns `None` if too little can be read, or if ignoring an object of this kind cannot allow
    /// more requests.
    pub fn read(
        kind: Kind,
        document: &Element<'_>,
        namespace: &str,
        extent: DocumentExtent,
    ) -> Option<Self> {
        let root = &Field::root(document);
        let mut metadata = Metadata::decode(kind, namespace, root, &mut Diagnostics::new())?;
        if extent == DocumentExtent::Abridged {
            abridge(&mut metadata);
        }

        let mut gaps = UnreadableParts {
            has_unknown_host: false,
            has_unknown_paths: has_many_paths(document),
        };
        let object = match kind {
            Kind::Ingress => Object::Ingress(ingress::read(metadata, root, &mut gaps)),
            Kind::Gateway => Object::Gateway(Gateway::covering(metadata, root)?.into()),
            Kind::ListenerSet => Object::ListenerSet(ListenerSet::covering(metadata, root)?),
            _ if kind.is_route() => {
                gaps.has_unknown_host = RouteObject::has_unreadable_hostname(root);
                let lists_paths = !gaps.has_unknown_paths;
                Object::GatewayRoute(
                    RouteObject::covering(kind, metadata, root, lists_paths).into(),
                )
            }
            _ => policies::denying(kind, metadata, root)?,
        };
        Some(Self {
            object,
            unreadable: gaps,
        })
    }

    pub fn object(&self) -> &Object {
        &self.object
    }

    pub fn id(&self) -> (Kind, ObjectName) {
        (self.object.kind(), self.object.metadata().name.clone())
    }

    /// Returns the denying form of a policy, or `None` for another kind.
    pub(super) fn into_denial(self) -> Option<Object> {
        let kind = self.object.kind();
        (kind.is_mesh_policy() || kind == Kind::BackendTlsPolicy).then_some(self.object)
    }

    /// Returns whether the coverage names a host. If not, it can only apply to the hosts of the
    /// last good version.
    pub(crate) fn has_hosts(&self) -> bool {
        match &self.object {
            Object::Ingress(ingress) => {
                let is_catch_all =
                    ingress.default_backend.is_some() && !self.unreadable.has_unknown_host;
                !ingress.rules.is_empty() || is_catch_all
            }
            Object::GatewayRoute(object) => {
                !object.route.hosts.is_empty() || !self.unreadable.has_unknown_host
            }
            _ => true,
        }
    }

    pub(crate) fn has_unknown_paths(&self) -> bool {
        self.unreadable.has_unknown_paths
    }

    pub(crate) fn into_object(self) -> Object {
        self.object
    }
}

/// Shrinks the metadata. Annotations are kept, because some of them restrict other objects on the
/// host.
fn abridge(metadata: &mut Metadata) {
    metadata.labels.clear();
    while metadata.annotations.len() > MAX_ANNOTATIONS {
        metadata.annotations.pop_last();
    }
    for value in metadata.annotations.values_mut() {
        if value.len() > MAX_ANNOTATION {
            *value = abbreviated(value);
        }
    }
}

/// Returns whether an Ingress or route has too many paths to list individually.
fn has_many_paths(object: &Element<'_>) -> bool {
    let mut count = 0;
    for rule in object.items_at(["spec", "rules"]) {
        let paths = rule.items_at(["http", "paths"]).len();
        count += paths.max(rule.items_at(["matches"]).len()).max(1);
    }
    count > MAX_PATHS
}
