//! Settings for client connections and requests.

super::generate::topic! {
    /// Enables HTTP/2.
    use_http2: bool = true,
        Dynamic, None, "false";
    /// Maximum number of concurrent requests per HTTP/2 connection.
    http2_max_concurrent_streams: u32 = 128,
        Dynamic + NotCompiled, Count("streams"), "256";
    /// Allows [WebSockets over HTTP/2 and
    /// HTTP/3](rules/protocols.md#websockets-over-http2-and-http3) on new connections. If `false`,
    /// browsers open an HTTP/1.1 connection for each WebSocket.
    use_extended_connect: bool = true,
        Dynamic, None, "false";
    /// Enables [HTTP/3](http3.md) over UDP, on the same port number as `https-port`.
    use_http3: bool = false,
        Restart("listeners are opened before workers start"), None, "true";
    /// Maximum number of concurrent requests per HTTP/3 connection.
    http3_max_concurrent_streams: u32 = 128,
        Dynamic, Count("streams"), "256";
    /// UDP port to advertise in `Alt-Svc`. Default: the port in the request URL, usually 443.
    http3_advertised_port: Option<u16> = None,
        Dynamic, None, "443";
    /// How long clients remember `Alt-Svc`. Set it to 0 to make them forget it and go back to TCP.
    http3_advertised_time: Duration = seconds(3600),
        Dynamic, Time, "24h";
    /// Validates every QUIC client's address before the handshake, which costs an extra round trip.
    /// If `false`, only busy workers validate addresses.
    quic_retry: bool = false,
        Dynamic, None, "true";
    /// Maximum number of open connections per worker. At the limit, a new connection replaces an
    /// idle one from the client network that has the most connections. The [open file
    /// limit](limits.md#open-files) can lower this maximum.
    max_connections: usize = 16_384,
        Dynamic + NotCompiled, Count("connections per worker"), "65536";
    /// Memory limit for all gateway processes combined, including their socket buffers. The gateway
    /// starts to [shed load](limits.md#memory) at half this amount. 0 means the cgroup's limit or,
    /// if there is none, the machine's memory.
    memory_limit: Option<u64> = None,
        Dynamic, Bytes, "512m";
    /// Timeout for idle client connections. 0 closes them after each response.
    keep_alive: Duration = seconds(75),
        Dynamic + NotCompiled, Time, "30s";
    /// Number of requests after which a client connection is closed gracefully, so that clients
    /// behind a TCP load balancer find new replicas. Default: 1000 with `ingress-nginx-behavior`,
    /// otherwise unlimited.
    keep_alive_requests: Option<u32> = None,
        Dynamic + NotCompiled, Count("requests"), "10000";
    /// Timeout for receiving the request headers.
    client_header_timeout: Duration = seconds(10),
        Dynamic + NotCompiled, Time, "60s";
    /// How long a client can pause while sending a request body.
    client_body_timeout: Duration = seconds(60),
        Dynamic + NotCompiled, Time, "20s";
    /// Maximum size of the request headers.
    client_max_header_bytes: usize = 64 * KIB as usize,
        Dynamic + NotCompiled, Bytes, "32k";
    /// Maximum number of request headers.
    client_max_header_count: usize = 100,
        Dynamic + NotCompiled, Count("fields"), "200";
    /// Maximum size of a request body. 0 means no limit.
    proxy_body_size: Option<u64> = Some(MIB),
        Dynamic, Bytes, "8m";
    /// `on` [buffers request bodies](rules/backends.md#request-buffering), so that slow clients
    /// don't tie up a backend and every body has a `Content-Length`. A route can override this with
    /// the annotation. Default: `on` only for Ingresses with `ingress-nginx-behavior`.
    proxy_request_buffering: Option<OnOff> = None,
        Dynamic, None, "off";
    /// `on` [buffers responses](rules/backends.md#response-buffering) for slow clients. A route can
    /// override this with the annotation.
    proxy_buffering: OnOff = OnOff(false),
        Dynamic, None, "on";
    /// Maximum size of the temporary file for one buffered response. 0 buffers in memory only. An
    /// Ingress can override this with the annotation.
    proxy_max_temp_file_size: u64 = 1024 * MIB,
        Dynamic, Bytes, "64m";
    /// Folder for buffered bodies larger than 64 KiB. Default: `$TMPDIR` or `/tmp`.
    request_buffer_dir: Option<PathBuf> = None,
        Dynamic, None, "/var/cache/portcullis";
    /// Maximum total size of the buffered bodies in `request-buffer-dir`. A single namespace can
    /// use up to 80% of it, and responses up to half.
    request_buffer_limit: u64 = 1024 * MIB,
        Dynamic, Bytes, "8g";
    /// Preserves the [case of header names](rules/http.md#case-of-header-names) over HTTP/1, for
    /// clients and backends that depend on it. If `false`, names are sent in lowercase.
    preserve_header_case: bool = false,
        Dynamic, None, "true";
    /// `on` [accepts invalid messages and unusual paths](nginx-behavior.md#tolerant-http) as long
    /// as they are unambiguous. Default: `on` with `ingress-nginx-behavior`, except for the paths
    /// and responses of Gateway API routes.
    tolerant_http: Option<OnOff> = None,
        Dynamic, None, "on";
    /// Forwards request headers that have underscores in their names. Calls to gRPC backends always
    /// keep these headers.
    enable_underscores_in_headers: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Adds an `X-Request-ID` to requests that don't have one. A client's own ID is kept if it's at
    /// most 128 characters long and contains only letters, digits and `-_.:=+/|@~`.
    generate_request_id: bool = true,
        Dynamic + NotCompiled, None, "false";
    /// Name for the gateway in the `Via` header of requests and responses. Some backends, such as
    /// nginx, don't compress the response when a request has this header. Default: no header.
    via: Option<String> = None,
        Dynamic, None, "edge";
    /// Adds a `Server` header with the gateway's name to responses.
    server_tokens: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Forwards the backend's `Server` header.
    allow_backend_server_header: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Compresses responses with gzip if the client accepts it. Responses that are already
    /// compressed are left alone.
    use_gzip: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// gzip compression level, from 1 (fast) to 9.
    gzip_level: u32 = 1,
        Dynamic + NotCompiled, None, "5";
    /// Minimum response length for gzip or zstd compression. Applies only when the length is known.
    gzip_min_length: u64 = 256,
        Dynamic + NotCompiled, Bytes, "1k";
    /// Media types to compress with gzip or zstd, in addition to `text/html`. `*` means all types.
    gzip_types: Vec<String> = text_types(),
        Dynamic + NotCompiled, None, "application/json text/css";
    /// Disables gzip for clients whose `User-Agent` matches this case-insensitive regular
    /// expression. Also accepts `msie6`.
    gzip_disable: Option<UserAgents> = None,
        Dynamic + NotCompiled, None, "^LegacyClient/";
    /// Compresses responses with brotli if the client accepts it.
    enable_brotli: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Brotli compression level, from 1 (fast) to 11. Levels above 6 use a lot of CPU.
    brotli_level: u32 = 4,
        Dynamic + NotCompiled, None, "6";
    /// Minimum response length for brotli compression. Applies only when the length is known.
    brotli_min_length: u64 = 20,
        Dynamic + NotCompiled, Bytes, "1k";
    /// Media types to compress with brotli, in addition to `text/html`. `*` means all types.
    brotli_types: Vec<String> = text_types(),
        Dynamic + NotCompiled, None, "application/json text/css";
    /// Compresses responses with zstd if the client accepts it.
    enable_zstd: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// zstd compression level, from 1 (fast) to 19.
    zstd_level: u32 = 3,
        Dynamic + NotCompiled, None, "6";
    /// ConfigMap (namespace/name) whose entries are added as response headers on all routes. Values
    /// can contain the same variables as the `auth-cache-key` annotation.
    add_headers: Option<ObjectName> = None,
        Dynamic, None, "ingress/response-headers";
    /// ConfigMap (namespace/name) whose entries are sent as request headers to all backends. An
    /// empty value removes the header.
    proxy_set_headers: Option<ObjectName> = None,
        Dynamic, None, "ingress/request-headers";
    /// Defines [variables and zones](snippets.md#definitions) for all snippets, using `map`, `geo`,
    /// `geoip2` and `limit_req_zone`. A `limit_req` here applies to all hosts. Other directives are
    /// reported, and one that might restrict access is an [unusable
    /// restriction](rules/failures.md#unusable-restrictions).
    http_snippet: HttpSnippet = HttpSnippet::default(),
        Dynamic, None, "map $http_user_agent $is_crawler { default 0; ~*bot 1; }";
    /// Makes [variables from MaxMind databases](geoip.md) available to snippets, headers and the
    /// access log.
    use_geoip2: bool = false,
        Dynamic, None, "true";
    /// Databases to load for `use-geoip2`. Each is read from `EDITION.mmdb` in `geoip2-dir`.
    maxmind_edition_ids: Vec<String> = vec!["GeoLite2-City".into(), "GeoLite2-ASN".into()],
        Dynamic, None, "GeoLite2-Country";
    /// Folder that contains the databases for `use-geoip2`.
    geoip2_dir: PathBuf = "/etc/ingress-controller/geoip".into(),
        Dynamic, None, "/var/lib/GeoIP";
    /// Media type for text that a snippet returns without setting `default_type`. Default:
    /// `text/html` if the text starts with a tag, otherwise `text/plain`.
    default_type: Option<String> = None,
        Dynamic, None, "application/json";
    /// nginx configuration for all hosts. Works like the
    /// [`server-snippet`](annotations.md#server-snippet) annotation.
    server_snippet: SettingSnippet<true> = SettingSnippet::default(),
        Dynamic, None, "add_header X-Frame-Options DENY;";
    /// nginx configuration for all routes. Works like the
    /// [`configuration-snippet`](annotations.md#configuration-snippet) annotation.
    location_snippet: SettingSnippet<false> = SettingSnippet::default(),
        Dynamic, None, "proxy_set_header X-Gateway edge;";
    /// Headers to remove from backend responses.
    hide_headers: Vec<String> = Vec::new(),
        Dynamic + NotCompiled, None, "X-Powered-By, X-Runtime";
    /// URL prefix to replace with `proxy-redirect-to` in redirects from backends. An Ingress can
    /// override this with the annotation.
    proxy_redirect_from: Option<String> = None,
        Dynamic, None, "http://";
    /// Replacement for `proxy-redirect-from`.
    proxy_redirect_to: Option<String> = None,
        Dynamic, None, "https://";
    /// Old and new `Domain` for cookies that backends set. An Ingress can override this with the
    /// annotation.
    proxy_cookie_domain: Option<String> = None,
        Dynamic, None, "localhost $host";
    /// Old and new `Path` prefix for cookies that backends set. An Ingress can override this with
    /// the annotation.
    proxy_cookie_path: Option<String> = None,
        Dynamic, None, "/internal/ /";
    /// Sends the client's original path and query to backends in `X-Original-URI`.
    proxy_add_original_uri_header: bool = false,
        Dynamic, None, "true";
    /// HTTP version for requests to backends: `1.0` or `1.1`. An Ingress can override this with the
    /// annotation.
    proxy_http_version: HttpVersion = HttpVersion::Http11,
        Dynamic, None, "1.0";
    /// Timeout for the PROXY protocol header.
    proxy_protocol_header_timeout: Duration = seconds(5),
        Dynamic, Time, "2s";
    /// Networks of the proxies and load balancers whose PROXY protocol and `X-Forwarded-*` headers
    /// you trust. If the list is empty, PROXY protocol headers are trusted from any address, and
    /// the only trusted `X-Forwarded-*` header is `X-Forwarded-Proto` from a private network. In
    /// that case, address lists must allow both the peer and every address it forwards.
    proxy_real_ip_cidr: Vec<IpNet> = Vec::new(),
        Dynamic + NotCompiled, None, "10.0.0.0/8, 2001:db8::/32";
    /// Client addresses to allow. An Ingress can override this with the annotation. Default: all
    /// addresses.
    whitelist_source_range: Vec<IpNet> = Vec::new(),
        Dynamic, None, "10.0.0.0/8, 192.0.2.7";
    /// Client addresses to deny with 403. An Ingress can override this with the annotation.
    denylist_source_range: Vec<IpNet> = Vec::new(),
        Dynamic, None, "198.51.100.0/24";
    /// Status code for requests that exceed `limit-rps` or `limit-rpm`, from 400 to 599.
    limit_req_status_code: u16 = 503,
        Dynamic + NotCompiled, None, "429";
    /// Status code for requests that exceed `limit-connections`, from 400 to 599.
    limit_conn_status_code: u16 = 503,
        Dynamic + NotCompiled, None, "429";
    /// Status code for requests that exceed `global-rate-limit`, from 400 to 599.
    global_rate_limit_status_code: u16 = 429,
        Dynamic + NotCompiled, None, "503";
    /// Valkey or Redis server that replicas use to [share rate limits](rate-limits.md). Write
    /// `redis://HOST[:PORT][/DATABASE]` for a single server or a cluster, or
    /// `redis+sentinel://HOST[:PORT]/PRIMARY[/DATABASE]` for Sentinel. Use `rediss` for TLS, and
    /// separate multiple hosts with commas. Default: each replica counts on its own.
    rate_limit_server: Option<ServerUrl> = None,
        Dynamic, None, "rediss://valkey.ingress.svc:6379/0";
    /// Secret (namespace/name) with credentials for `rate-limit-server`. It can contain `password`,
    /// `username`, `ca.crt`, and a client certificate in `tls.crt` and `tls.key`.
    rate_limit_server_secret: Option<ObjectName> = None,
        Dynamic, None, "ingress/valkey";
    /// How long `rate-limit-server` can take to respond before it's reported as unavailable.
    /// Requests never wait for it.
    rate_limit_server_timeout: Duration = seconds(2),
        Dynamic, Time, "5s";
    /// Maximum transfer rate for each response, in KiB per second. 0 means no limit. An Ingress can
    /// override this with the annotation.
    limit_rate: u32 = 0,
        Dynamic, Count("KiB per second"), "500";
    /// How much of a response is sent before `limit-rate` applies, in KiB.
    limit_rate_after: u32 = 0,
        Dynamic, Count("KiB"), "1024";
    /// Client addresses to always deny with 403. Annotations can't override this.
    block_cidrs: Vec<IpNet> = Vec::new(),
        Dynamic + NotCompiled, None, "198.51.100.0/24, 203.0.113.9";
    /// `User-Agent` values to deny with 403. Each entry is literal text, a regular expression
    /// prefixed with `~`, or a case-insensitive one prefixed with `~*`.
    block_user_agents: Vec<MapPattern> = Vec::new(),
        Dynamic + NotCompiled, None, "curl/7.88.1, ~*bot";
    /// `Referer` values to deny with 403. Uses the same syntax as `block-user-agents`.
    block_referers: Vec<MapPattern> = Vec::new(),
        Dynamic + NotCompiled, None, "~*spam\\.example";
    /// The [unusable restrictions](rules/failures.md#unusable-restrictions) that keep a gateway
    /// from starting. The gateway fills in this list itself. If you add an entry, all requests
    /// except ACME challenges get **503**.
    unenforced_restrictions: Vec<String> = Vec::new(),
        Dynamic, None, "modsecurity-snippet";
    /// Uses and forwards the `X-Forwarded-*` headers that trusted proxies send.
    use_forwarded_headers: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Uses the client address that trusted proxies send, even without `use-forwarded-headers`.
    enable_real_ip: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Request header in which trusted proxies send the client address.
    forwarded_for_header: String = "X-Forwarded-For".into(),
        Dynamic + NotCompiled, None, "CF-Connecting-IP";
    /// Appends the proxy's address to `X-Forwarded-For` instead of replacing the header.
    compute_full_forwarded_for: bool = false,
        Dynamic + NotCompiled, None, "true";
}
