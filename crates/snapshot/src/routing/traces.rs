//! Tracing options of Ingresses. They are not part of routes, so that routes without tracing stay
//! small.

use std::sync::Arc;

use portcullis_settings::traces::SpanName;

/// The tracing annotations of one Ingress. `None` means that the setting applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceOptions {
    pub is_enabled: Option<bool>,
    pub trusts_incoming: Option<bool>,
    pub name: Option<Arc<SpanName>>,
}
