//! Errors.

super::generate::topic! {
    /// Service (namespace/name) for requests that match no route, instead of a 404. Its first port
    /// is used. It also provides the pages for `custom-http-errors`.
    default_backend_service: Option<ObjectName> = None,
        Dynamic, None, "ingress/error-pages";
    /// Status codes whose responses are replaced with a page of `default-backend-service`, unless
    /// an Ingress sets the annotation ([annotations.md](annotations.md#custom-http-errors)).
    custom_http_errors: Vec<u16> = Vec::new(),
        Dynamic, None, "404, 502, 503";
    /// Replaces only errors of the gateway with `custom-http-errors`, but no responses of backends.
    disable_proxy_intercept_errors: bool = false,
        Dynamic, None, "true";
}
