//! Annotations that routes inherit from their Gateway
//! (`docs/adr/0076-annotations-of-a-gateway.md`).

use std::sync::Arc;

use portcullis_base::names::object::ObjectName;

/// The guards and defaults that a route inherits. `P` is the route policy, which contains them.
#[derive(Debug, PartialEq)]
pub struct FromGateway<P> {
    pub gateway: ObjectName,
    /// A policy that holds only the Gateway's guards.
    pub guards: Option<Arc<P>>,
    pub defaults: Box<[GatewayDefault]>,
}

/// A Gateway annotation that its routes can override.
#[derive(Debug, PartialEq)]
pub struct GatewayDefault {
    pub annotation: &'static str,
    pub value: Box<str>,
    /// The route has the annotation too.
    pub is_overridden: bool,
}
