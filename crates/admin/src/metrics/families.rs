//! Table of all metric families, which defines names, types, labels and help texts;
//! `docs/metrics.md` is generated from it. Metrics that ingress-nginx also has keep its names, so
//! that dashboards and alerts continue to work; others start with `portcullis_`.

/// The name, type, labels and help text that all series of one metric share.
#[derive(Debug)]
pub struct Family {
    pub name: &'static str,
    pub kind: MetricType,
    pub labels: &'static [&'static str],
    /// One line, without characters that the text format would have to escape.
    pub help: &'static str,
}

/// The value of the `# TYPE` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricType {
    Counter,
    Gauge,
    Histogram,
}

impl Family {
    /// Whether ingress-nginx has this metric too. Such metrics carry the controller labels.
    pub fn is_from_ingress_nginx(&self) -> bool {
        self.name.starts_with("nginx_ingress_controller_")
    }
}

macro_rules! families {
    ($($constant:ident: $kind:ident $name:literal $labels:tt $help:literal;)+) => {
        $(pub static $constant: Family =
            Family { name: $name, kind: MetricType::$kind, labels: &$labels, help: $help };)+

         /// All families in output order.
        #[cfg(test)]
        pub static FAMILIES: &[&Family] = &[$(&$constant,)+];
    };
}

const ROUTE: [&str; 6] = ["path", "namespace", "ingress", "service", "canary", "host"];

families! {
    // Traffic.
    REQUESTS: Counter "nginx_ingress_controller_requests"
        ["status", "method", "path", "namespace", "ingress", "service", "canary", "host"]
        "Requests by route, status and method. Hosts that aren't configured are counted as _unknown.";
    REQUEST_DURATION: Histogram "nginx_ingress_controller_request_duration_seconds" ROUTE
        "Time from the request headers to the end of the response, including the transfer to the client.";
    RESPONSE_DURATION: Histogram "nginx_ingress_controller_response_duration_seconds" ROUTE
        "Time from sending a request to the backend until its response headers arrive.";
    HEADER_DURATION: Histogram "nginx_ingress_controller_header_duration_seconds" ROUTE
        "Time until the backend's response headers arrive. Same as response_duration_seconds.";
    CONNECT_DURATION: Histogram "nginx_ingress_controller_connect_duration_seconds" ROUTE
        "Time to open a connection to the backend, including TLS; 0 for requests that reuse one.";
    REQUEST_SIZE: Histogram "nginx_ingress_controller_request_size" ROUTE
        "Size of request bodies in bytes.";
    RESPONSE_SIZE: Histogram "nginx_ingress_controller_response_size" ROUTE
        "Size of response bodies in bytes.";
    CONNECTIONS: Gauge "nginx_ingress_controller_nginx_process_connections" ["state"]
        "Open client connections; the only state is active.";
    CONNECTIONS_TOTAL: Counter "nginx_ingress_controller_nginx_process_connections_total" ["state"]
        "Accepted client connections; the only state is accepted.";
    REQUESTS_TOTAL: Counter "nginx_ingress_controller_nginx_process_requests_total" []
        "Requests.";

    // These are only written with `nginx-metrics`.
    BYTES_SENT: Histogram "nginx_ingress_controller_bytes_sent" ROUTE
        "Size of responses in bytes, bucketed by size-buckets. Only with nginx-metrics.";
    RELOADS: Counter "nginx_ingress_controller_success" []
        "Configuration changes that required a new generation. Only with nginx-metrics.";
    RELOAD_ERRORS: Counter "nginx_ingress_controller_errors" []
        "Rejected settings changes. Only with nginx-metrics.";
    NGINX_CPU: Counter "nginx_ingress_controller_nginx_process_cpu_seconds_total" []
        "Same as process_cpu_seconds_total. Only with nginx-metrics.";
    NGINX_RESIDENT: Gauge "nginx_ingress_controller_nginx_process_resident_memory_bytes" []
        "Same as process_resident_memory_bytes. Only with nginx-metrics.";
    NGINX_VIRTUAL: Gauge "nginx_ingress_controller_nginx_process_virtual_memory_bytes" []
        "Same as process_virtual_memory_bytes. Only with nginx-metrics.";
    NGINX_START: Gauge "nginx_ingress_controller_nginx_process_oldest_start_time_seconds" []
        "Same as process_start_time_seconds. Only with nginx-metrics.";
    NGINX_PROCESSES: Gauge "nginx_ingress_controller_nginx_process_num_procs" []
        "Always 1. Only with nginx-metrics.";

    // Certificates.
    EXPIRE_TIME: Gauge "nginx_ingress_controller_ssl_expire_time_seconds"
        ["namespace", "class", "host", "secret_name", "identifier"]
        "Expiry (notAfter) of each host's certificates, in Unix seconds. The host _ is the default certificate.";
    CERTIFICATE_INFO: Gauge "nginx_ingress_controller_ssl_certificate_info"
        ["namespace", "class", "host", "secret_name", "identifier", "issuer_organization", "issuer_common_name", "serial_number", "public_key_algorithm"]
        "Always 1; the labels describe each host's certificates.";

    // Configuration.
    BUILD_INFO: Gauge "nginx_ingress_controller_build_info" ["release", "build", "repository"]
        "Always 1; `release` is the version, `build` the commit.";
    CONFIG_HASH: Gauge "nginx_ingress_controller_config_hash" []
        "Hash of the settings. Replicas with the same settings have the same hash.";
    RELOAD_SUCCESSFUL: Gauge "nginx_ingress_controller_config_last_reload_successful" []
        "0 if the last settings change was rejected, a restriction is unusable, or the last new generation failed to start.";
    RELOAD_TIME: Gauge "nginx_ingress_controller_config_last_reload_successful_timestamp_seconds" []
        "When settings were last applied, in Unix seconds.";
    LEADER: Gauge "nginx_ingress_controller_leader_election_status" ["name"]
        "1 on the leader, the replica that writes status and Events.";
    ORPHAN_INGRESS: Gauge "nginx_ingress_controller_orphan_ingress" ["namespace", "ingress", "type"]
        "1 for an Ingress whose Service has no endpoints (no-endpoint) or does not exist (no-service).";

    // These have no equivalent in ingress-nginx.
    READY: Gauge "portcullis_ready" []
        "1 while the gateway is ready for traffic.";
    REVISION: Gauge "portcullis_generation" []
        "Revision of the current configuration snapshot; increases with each change.";
    CONFIG_CHANGES: Counter "portcullis_config_changes_total" ["class"]
        "Configuration changes by class: dynamic (applied in place), restart (required a new generation) and rejected (invalid settings). Restarts do not reset it.";
    APPLY_DURATION: Histogram "portcullis_config_apply_duration_seconds" []
        "Time to apply a configuration change.";
    RESTART_PENDING: Gauge "portcullis_restart_pending" []
        "Changed settings that won't take effect until the next generation.";
    SOURCE_SYNCED: Gauge "portcullis_source_synced" ["source"]
        "1 once the source has been read completely.";
    SOURCE_STALE: Gauge "portcullis_source_stale" ["source"]
        "1 while objects come from the on-disk cache because the source has been unreachable since startup.";
    MANIFESTS_REFUSED: Gauge "portcullis_manifests_refused_since_timestamp_seconds" ["place"]
        "While the manifest folders are refused: since when, with the file and line of the first error.";
    WATCH_UP: Gauge "portcullis_watch_up" ["source"]
        "1 while the source reports changes.";
    DIAGNOSTICS: Gauge "portcullis_diagnostics" ["severity", "reason"]
        "Problems with objects and settings.";
    UNENFORCED_GUARDS: Gauge "portcullis_unenforced_guards" ["reason"]
        "Guards that aren't enforced. Requests are served without them.";
    HOST_FAILING: Gauge "portcullis_host_failing" ["host", "reason"]
        "1 for each failing host. The 200 newest failures are labeled by host, and the rest count as _other.";
    PORT_FAILING: Gauge "portcullis_port_failing" ["port", "transport", "reason"]
        "1 for each failing TCP or UDP service port.";
    HOSTS: Gauge "portcullis_hosts" []
        "Hosts with routes.";
    CLUSTERS: Gauge "portcullis_clusters" []
        "Backends across all routes.";
    ABANDONED: Counter "portcullis_requests_abandoned_total" ROUTE
        "Requests whose client gave up waiting for response headers. Other request metrics count them as 504.";
    LIMITED: Counter "portcullis_requests_limited_total" ROUTE
        "Requests that a rate or connection limit refused with a 5xx status. Alerts do not count them as server errors.";
    GRPC_CALLS: Counter "portcullis_grpc_calls_total"
        ["grpc_status", "path", "namespace", "ingress", "service", "canary", "host"]
        "gRPC calls by route and status code. Other request metrics count a server's faults as 5xx.";
    RETRIES: Counter "portcullis_retries_total" ROUTE
        "Attempts that followed a failed attempt of the same request.";
    SERVICE_REQUESTS: Gauge "portcullis_service_requests_in_flight" ["namespace", "service"]
        "Requests and relayed connections that are open at a Service or wait for it, updated every second.";
    ENDPOINTS: Gauge "portcullis_endpoints" []
        "Endpoints across all backends.";
    ENDPOINT_UNHEALTHY: Gauge "portcullis_endpoint_unhealthy" ["namespace", "service", "endpoint", "reason"]
        "1 for each unhealthy endpoint, which is skipped while a healthy one exists. Reasons: connect (the connection fails), health_check and ejected.";
    ENDPOINT_FAILURES: Counter "portcullis_endpoint_failures_total" ["namespace", "service"]
        "Number of times that one of a Service's endpoints became unhealthy.";
    ENDPOINT_STARTING: Gauge "portcullis_endpoint_starting" ["namespace", "service", "endpoint"]
        "1 for each endpoint in slow start.";
    ZONE_HINTS: Gauge "portcullis_zone_hints" ["namespace", "service", "state"]
        "1 for each Service with zone hints. The state is `followed` or, if all zones get requests, the reason: \
         no_healthy_endpoint, none_for_zone, incomplete or unknown_zone.";
    CROSS_ZONE: Counter "portcullis_cross_zone_attempts_total" ["namespace", "service"]
        "Requests and connections sent to another zone's endpoints although the Service has some for this zone.";
    CERTIFICATE_ERRORS: Gauge "portcullis_certificate_errors" ["namespace", "secret_name", "reason"]
        "1 for each error in a Secret, such as an invalid or expired certificate. The last good certificate may still \
         be in use.";
    CERTIFICATES: Gauge "portcullis_certificates" ["state"]
        "Certificates by state: valid, expiring (within 14 days), expired or not_yet_valid. Short-lived certificates always count as expiring.";
    LIFETIME: Gauge "portcullis_certificate_lifetime_seconds" ["namespace", "class", "host", "secret_name", "identifier"]
        "Lifetime (notBefore to notAfter) of each host's certificates, for setting relative thresholds.";
    INTERMEDIATE_EXPIRE_TIME: Gauge "portcullis_certificate_intermediate_expire_time_seconds"
        ["namespace", "class", "host", "secret_name", "identifier"]
        "Expiry of an intermediate certificate or private root, in Unix seconds, if it expires before the leaf.";
    HELD: Gauge "portcullis_certificate_held" ["namespace", "secret_name", "reason"]
        "1 for each certificate that stays in use because the gate holds its replacement.";
    NOT_KEPT: Gauge "portcullis_certificate_not_kept" ["namespace", "secret_name", "fallback"]
        "1 for each served certificate that a new replica would not serve. `fallback` is held, completed or deleted.";
    REJECTED: Gauge "portcullis_certificate_rejected" ["namespace", "secret_name", "reason"]
        "1 for each Secret that leaves clients without a certificate they accept.";
    ISSUANCE_NAMES: Gauge "portcullis_issuance_names" ["state"]
        "Names that need a certificate from ACME or the local CA, by state: issued, covered, never_asked, waiting, \
         failed, limited or impossible.";
    ACME_ORDERS: Counter "portcullis_acme_orders_total" ["result"]
        "Certificate order attempts by result: issued, failed, limited (by the CA) or unavailable (CA or storage).";
    ACME_ASKS: Counter "portcullis_acme_asks_total" ["result"]
        "Requests to `acme-ask-url` by result: approved, refused, failed or limited (no room for an approved name).";
    EXPIRY: Gauge "portcullis_expiry_time_seconds" ["kind", "namespace", "name", "subject", "issuer"]
        "Expiry of each served chain, CA certificate, CRL and client certificate, in Unix seconds.";
    EXPIRY_WARNING: Gauge "portcullis_expiry_warning_time_seconds" ["kind", "namespace", "name", "subject", "issuer"]
        "When a CA certificate, CRL or client certificate is first reported as expiring, in Unix seconds.";
    VERDICTS: Gauge "portcullis_revocation_certificates" ["verdict"]
        "Certificates by OCSP, CRL and ARI verdict: unchecked, unknown, good, renewal_overdue, revocation_announced or \
         revoked.";
    REPLACEMENT_NEEDED: Gauge "portcullis_certificate_replacement_needed"
        ["namespace", "secret_name", "serial_number", "verdict"]
        "1 for each certificate with the verdict renewal_overdue, revocation_announced or revoked.";
    OCSP: Gauge "portcullis_ocsp_certificates" ["state"]
        "Certificates by OCSP status.";
    STAPLE_AGE: Gauge "portcullis_ocsp_staple_age_seconds" ["namespace", "secret_name", "serial_number"]
        "Time since the stapled OCSP response's thisUpdate.";
    STAPLE_REMAINING: Gauge "portcullis_ocsp_staple_remaining_seconds"
        ["namespace", "secret_name", "serial_number"]
        "Time until the stapled OCSP response's nextUpdate, after which it is no longer sent.";
    WORKER_CONNECTIONS: Gauge "portcullis_worker_connections" ["worker"]
        "Open client connections by worker.";
    CONNECTIONS_EVICTED: Counter "portcullis_connections_evicted_total" []
        "Idle client connections that were closed to make room for new ones, because a worker had reached \
         max-connections or its open file limit.";
    LOAD_SHED: Counter "portcullis_load_shed_total" ["action"]
        "Work that was skipped or stopped because a budget ran out: compression_skipped, mirror_skipped, \
         idle_connection_closed, request_refused, connection_closed, backend_limit or request_buffer_full.";
    MEMORY_LIMIT: Gauge "portcullis_memory_limit_bytes" []
        "Memory limit: the memory-limit setting, or else the cgroup's limit or the machine's memory.";
    MEMORY_USED: Gauge "portcullis_memory_used_bytes" ["part"]
        "Memory that counts toward the limit: resident, sockets or other_processes (supervisor, other generations).";
    HTTP2_CLOSED: Counter "portcullis_http2_connections_closed_total" ["reason"]
        "HTTP/2 connections that were closed because of client behavior, by reason as in the access log: http2_flood, http2_resets, http2_header_timeout or http2_protocol_error.";
    HTTP3_CONNECTIONS: Counter "portcullis_http3_connections_total" []
        "HTTP/3 connections that completed the handshake.";
    HTTP3_CLOSED: Counter "portcullis_http3_connections_closed_total" ["reason"]
        "HTTP/3 connections that were closed because of client behavior, by reason as in the access log: http3_flood, http3_resets or http3_protocol_error.";
    QUIC_RETRIES: Counter "portcullis_quic_retries_total" []
        "Retry packets sent to make QUIC clients prove their address.";
    QUIC_DROPPED: Counter "portcullis_quic_datagrams_dropped_total" ["reason"]
        "Dropped QUIC datagrams by reason: buffer_full (raise net.core.rmem_max) or misrouted (should be 0).";
    REQUESTS_IN_FLIGHT: Gauge "portcullis_requests_in_flight" []
        "Requests in progress.";
    HANDSHAKES: Counter "portcullis_tls_handshakes_total" ["result"]
        "TLS handshakes by result: full, resumed or failed.";
    HANDSHAKE_FAILURES: Counter "portcullis_tls_handshake_failures_total" ["reason", "cause", "host"]
        "Failed TLS handshakes by reason, detailed cause and configured host.";
    TLS_VERSIONS: Counter "portcullis_tls_versions_total" ["version"]
        "Completed TLS handshakes by protocol version. Run portcullis handshakes to see them by host.";
    TLS_CIPHER_SUITES: Counter "portcullis_tls_cipher_suites_total" ["cipher_suite"]
        "Completed TLS handshakes by cipher suite.";
    TLS_KEY_TYPES: Counter "portcullis_tls_key_types_total" ["key_type"]
        "Full TLS handshakes by the key type of the certificate that the gateway presented.";
    TLS_GROUPS: Counter "portcullis_tls_groups_total" ["group", "post_quantum"]
        "Completed TLS handshakes by key exchange group; post_quantum is true for groups with ML-KEM. A resumed TLS 1.2 session has no group.";
    SNI_NO_MATCH: Counter "portcullis_sni_no_match_total" []
        "TLS handshakes with a server name (SNI) that matched no certificate and got the default one.";
    DEFAULT_CERTIFICATE: Counter "portcullis_default_certificate_served_total" ["host_configured"]
        "Full TLS handshakes with the default certificate; host_configured is true if the host has routes but no certificate of its own.";
    CERTIFICATE_HANDSHAKES: Counter "portcullis_certificate_handshakes_total" ["namespace", "secret_name", "host"]
        "Full TLS handshakes by certificate and host; host _ is the default certificate.";
    HANDSHAKES_STAPLED: Counter "portcullis_tls_handshakes_stapled_total" []
        "Full TLS handshakes with a valid OCSP response, which is sent to clients that request it.";
    HANDSHAKES_UNSTAPLED: Counter "portcullis_tls_handshakes_unstapled_total" []
        "Full TLS handshakes without an OCSP response even though the certificate lists a responder.";
    MUST_STAPLE_UNSTAPLED: Counter "portcullis_must_staple_unstapled_total" []
        "Full TLS handshakes without an OCSP response even though the certificate requires one (must-staple).";
    POLICY_DECISIONS: Counter "portcullis_policy_decisions_total" ["namespace", "policy", "reason"]
        "Authorization decisions by policy and reason; policy is empty if no policy matched.";
    POLICY_DANGLING: Gauge "portcullis_policy_dangling_keys" []
        "References from workloads to missing policies, each of which denies all requests. Should be 0.";
    POLICY_REJECTED: Gauge "portcullis_policies_rejected" []
        "Invalid policies. Each falls back to its last good version or denies all requests. Should be 0.";
    POLICY_DRY_RUN: Counter "portcullis_policy_dry_run_total" ["namespace", "policy", "action", "matched"]
        "Requests and tunnels checked against policies in dry-run mode, and whether the policy matched. A matching DENY would reject the request.";
    TUNNELS_OPEN: Gauge "portcullis_hbone_tunnels" []
        "Open HBONE tunnels.";
    TUNNELS: Counter "portcullis_hbone_tunnels_total" ["result"]
        "Requested HBONE tunnels by result: opened, denied (by policy), refused (the destination is not a workload of this gateway) or unavailable.";
    RELAYED_OPEN: Gauge "portcullis_relayed_connections" ["protocol"]
        "Open connections that are relayed unchanged, by protocol: tls (ssl-passthrough), tcp or udp (UDP service \
         sessions).";
    RELAYED: Counter "portcullis_relayed_connections_total" ["protocol", "result"]
        "Connections to relay unchanged, by result: opened, denied or unavailable.";
    UDP_DROPPED: Counter "portcullis_udp_datagrams_dropped_total" ["reason"]
        "Dropped datagrams for UDP services and UDPRoutes, in both directions, by reason: buffer_full (raise \
         net.core.rmem_max), queue_full, connection_limit, session_closed or send_failed.";
    HANDSHAKES_IN_FLIGHT: Gauge "portcullis_tls_handshakes_in_flight" []
        "TLS handshakes in progress.";
    UPSTREAM_IDLE: Gauge "portcullis_upstream_idle_connections" []
        "Idle connections to endpoints.";
    PROXY_HEADERS_REFUSED: Counter "portcullis_proxy_headers_refused_total" []
        "Connections that were closed because a required PROXY protocol header was missing or invalid.";
    RESPONSES_BROKEN: Counter "portcullis_responses_broken_total" []
        "Incomplete responses. The access log shows the reason: the client, the endpoint or a policy closed the connection.";
    PANICS: Counter "portcullis_panics_total" []
        "Panics while serving a connection or stream. Each one is a bug: please report it.";
    ACCESS_LOG_DROPPED: Counter "portcullis_access_log_dropped_lines_total" []
        "Access log lines dropped because standard output was too slow, full or closed.";
    LIMIT_SERVER_UP: Gauge "portcullis_rate_limit_server_up" []
        "1 if the last exchange with rate-limit-server succeeded, 0 while this replica counts on its own. Absent if no \
         server is set.";
    SHARED_LIMIT_REQUESTS: Counter "portcullis_shared_limit_requests_total" ["result"]
        "Requests that a shared rate limit allowed, by result: shared (the server counted them), failed (it was unavailable) or overflow (too many different clients for one batch).";
    SPANS_EXPORTED: Counter "portcullis_spans_exported_total" []
        "Spans that the collector accepted.";
    SPANS_DROPPED: Counter "portcullis_spans_dropped_total" []
        "Spans dropped because the queue was full, their export failed or the collector rejected them.";

    // The process.
    PROCESS_CPU: Counter "process_cpu_seconds_total" []
        "CPU time.";
    PROCESS_RESIDENT: Gauge "process_resident_memory_bytes" []
        "Resident memory.";
    PROCESS_VIRTUAL: Gauge "process_virtual_memory_bytes" []
        "Virtual memory.";
    PROCESS_THREADS: Gauge "process_threads" []
        "Threads.";
    PROCESS_FDS: Gauge "process_open_fds" []
        "Open file descriptors.";
    PROCESS_MAX_FDS: Gauge "process_max_fds" []
        "Maximum number of open file descriptors.";
    PROCESS_START: Gauge "process_start_time_seconds" []
        "Start time of the process, in Unix seconds.";
}
