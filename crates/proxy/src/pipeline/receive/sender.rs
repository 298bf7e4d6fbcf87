//! The origin of a request, and all that depends on it.

/// Who has caused a request to pass the stages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    Client,
    /// A backend, with `X-Accel-Redirect`. The client gets the response.
    Redirect,
    /// The gateway, for `auth-url` or a mirror.
    Subrequest,
}

impl Sender {
    /// The client has chosen the URL, so it can be sent there again, and counts for the zones of
    /// snippets.
    pub fn has_chosen_url(self) -> bool {
        self == Self::Client
    }

    /// The fields are from the peer of the connection, so limits apply to the request, and a
    /// trusted proxy can vouch for them. Those of a subrequest are from the author of a route.
    pub fn is_peer(self) -> bool {
        self != Self::Subrequest
    }

    /// The gateway can respond in place of the backend, and can change or replace its response. For
    /// a subrequest, a default backend, a page or a redirect could pass for an approval, and the
    /// body is discarded.
    pub fn accepts_local_response(self) -> bool {
        self != Self::Subrequest
    }
}
