//! Settings for connections to backends.

super::generate::topic! {
    /// Timeout for connecting to an endpoint.
    proxy_connect_timeout: Duration = seconds(5),
        Dynamic, Time, "2s";
    /// Timeout for pauses while receiving a response.
    proxy_read_timeout: Duration = seconds(60),
        Dynamic, Time, "5m";
    /// Timeout for pauses while sending a request.
    proxy_send_timeout: Duration = seconds(60),
        Dynamic, Time, "5m";
    /// Idle timeout of TCP and UDP services and of TLS passthrough connections.
    proxy_stream_timeout: Duration = seconds(600),
        Dynamic, Time, "1h";
    /// Sends requests to a Service's cluster IP instead of its endpoints. An Ingress can override
    /// this with the `service-upstream` annotation.
    service_upstream: bool = false,
        Dynamic, None, "true";
    /// Load balancing algorithm: `round_robin`, `ewma` (lowest response time) or `least_conn`
    /// (fewest open requests).
    load_balance: LoadBalance = LoadBalance::RoundRobin,
        Dynamic, None, "ewma";
    /// [Ejects](rules/backends.md#ejection) endpoints that time out or respond with 502 to 504
    /// while their peers succeed. A Service can override this with the annotation.
    eject_endpoints: bool = true,
        Dynamic, None, "false";
    /// Prefers the endpoints that EndpointSlices assign to this replica's
    /// [zone](rules/backends.md#zones).
    enable_topology_aware_routing: bool = false,
        Dynamic, None, "true";
    /// This replica's zone, for `enable-topology-aware-routing`. Default: the
    /// `topology.kubernetes.io/zone` label on its pod or Node.
    zone: Option<String> = None,
        Dynamic, None, "eu-west-1a";
    /// When to retry a request on another endpoint, as in nginx: `error`, `timeout`,
    /// `http_500`, `http_502`, `http_503`, `http_504`, `http_403`, `http_404`,
    /// `http_429`, `non_idempotent` or `off`. A request isn't retried once more than 64 KiB of its
    /// body has been read, unless the body is buffered. [HTTP/2 allows
    /// more](rules/backends.md#retries).
    proxy_next_upstream: Vec<NextUpstream> = vec![NextUpstream::Error, NextUpstream::Timeout],
        Dynamic + NotCompiled, None, "error timeout http_502 http_503";
    /// Time limit for retries. 0 means no limit.
    proxy_next_upstream_timeout: Duration = Duration::ZERO,
        Dynamic + NotCompiled, Time, "10s";
    /// Maximum number of attempts per request, each on a different endpoint if possible. 0 means
    /// one per endpoint. The upper limit is 16.
    proxy_next_upstream_tries: u32 = 3,
        Dynamic + NotCompiled, Count("attempts"), "1";
    /// How long a request [waits for a backend](backends.md#restarts-without-errors) that has no
    /// ready endpoint or accepts no connections. 0 means that it fails at once.
    wait_for_backend: Duration = Duration::ZERO,
        Dynamic, Time, "10s";
    /// Retries even non-idempotent requests when an endpoint closes the connection without
    /// responding, although it may already have processed them. This applies to buffered bodies,
    /// and to unbuffered ones of up to 64 KiB.
    retry_non_idempotent: bool = false,
        Dynamic, None, "true";
    /// Maximum number of idle HTTP/1.1 connections per worker, on top of one per endpoint for up to
    /// 8,192 endpoints. 0 disables connection reuse.
    upstream_keepalive_connections: usize = 320,
        Dynamic + NotCompiled, Count("connections per worker"), "64";
    /// How long idle connections to endpoints stay open.
    upstream_keepalive_timeout: Duration = seconds(60),
        Dynamic + NotCompiled, Time, "30s";
    /// Number of requests after which a connection to an endpoint is replaced, so that new pods
    /// behind a cluster IP get traffic. Default: 10000 with `ingress-nginx-behavior`, otherwise
    /// unlimited.
    upstream_keepalive_requests: Option<u32> = None,
        Dynamic + NotCompiled, Count("requests"), "1000";
    /// Age at which a connection to an endpoint stops taking new requests. Default: one hour with
    /// `ingress-nginx-behavior`, otherwise unlimited.
    upstream_keepalive_time: Option<Duration> = None,
        Dynamic + NotCompiled, Time, "10m";
}
