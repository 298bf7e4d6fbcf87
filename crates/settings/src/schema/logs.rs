//! Settings for object status and logs.

super::generate::topic! {
    /// Writes the gateway's addresses to each Ingress's status.
    update_status: bool = true,
        Dynamic, None, "false";
    /// Address to publish in the Ingress status. Takes precedence over `publish-service`.
    publish_status_address: Option<String> = None,
        Dynamic, None, "203.0.113.7";
    /// Service (namespace/name) whose addresses are published in the Ingress status. Default: the
    /// node addresses.
    publish_service: Option<ObjectName> = None,
        Dynamic, None, "ingress/portcullis";
    /// Publishes the nodes' internal addresses instead of their external ones. Has no effect if
    /// `publish-status-address` or `publish-service` is set.
    report_node_internal_ip_address: bool = false,
        Dynamic, None, "true";
    /// Name of the Lease for leader election, in the gateway's namespace. If you run several
    /// gateways in one namespace, give each a different name.
    election_id: String = "portcullis-leader".into(),
        Restart("leader election starts with the process"), None, "edge-leader";
    /// Removes the addresses from the Ingress status when the last replica stops.
    update_status_on_shutdown: bool = false,
        Dynamic, None, "true";
    /// Minimum severity of log lines: `error`, `warn`, `info`, `debug` or `trace`.
    log_level: LogLevel = LogLevel::Info,
        Dynamic + NotCompiled, None, "debug";
    /// Format of the log and the access log: `text` or `json`.
    log_format: LogFormat = LogFormat::Text,
        Dynamic + NotCompiled, None, "json";
    /// Logs every request, with [these fields](rules/monitoring.md#the-access-log).
    access_log: bool = true,
        Dynamic + NotCompiled, None, "false";
    /// Custom access log format, using [nginx variables](rules/monitoring.md#the-access-log) such
    /// as `$remote_addr` and `$http_user_agent`. With `ingress-nginx-behavior`, the value is parsed
    /// as a single-quoted nginx string: escapes are resolved, and `' '` joins two strings.
    log_format_upstream: Option<LogLineFormat> = None,
        Dynamic + NotCompiled, None, "$remote_addr \"$request\" $status";
    /// Escapes values in `log-format-upstream` for use in JSON strings.
    log_format_escape_json: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Leaves quotes and backslashes in `log-format-upstream` unescaped.
    log_format_escape_none: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Request paths (including the query) to leave out of the access log. Each entry is literal
    /// text, a regular expression prefixed with `~`, or a case-insensitive one prefixed with `~*`.
    skip_access_log_urls: Vec<MapPattern> = Vec::new(),
        Dynamic + NotCompiled, None, "/healthz, ~^/static/";
}
