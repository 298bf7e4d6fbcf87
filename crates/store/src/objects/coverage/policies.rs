//! Invalid policies, which deny wherever they apply.

use crate::objects::{
    AuthorizationPolicy, BackendTlsPolicy, Field, Kind, Metadata, Object, PeerAuthentication,
    RequestAuthentication, selector,
};

/// `None` for other kinds.
pub(super) fn denying(kind: Kind, metadata: Metadata, root: &Field<'_>) -> Option<Object> {
    let selector = selector::meant(&root.member("spec"));
    Some(match (kind, selector) {
        (Kind::AuthorizationPolicy, Some(selector)) => {
            Object::AuthorizationPolicy(AuthorizationPolicy::denying(metadata, selector, root))
        }
        (Kind::PeerAuthentication, Some(selector)) => {
            Object::PeerAuthentication(PeerAuthentication::denying(metadata, selector))
        }
        // To deny all connections in the namespace would be too much.
        (Kind::AuthorizationPolicy | Kind::PeerAuthentication, None) => {
            Object::UnreadablePolicy(kind, metadata)
        }
        (Kind::RequestAuthentication, _) => {
            Object::RequestAuthentication(RequestAuthentication::denying(metadata, root))
        }
        (Kind::BackendTlsPolicy, _) => {
            Object::BackendTlsPolicy(BackendTlsPolicy::denying(metadata, root))
        }
        _ => return None,
    })
}
