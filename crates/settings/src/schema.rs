//! Table of all settings, with documentation, type, default, class, unit and example.

mod generate;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::names::object::ObjectName;

use self::generate::settings;
use super::buckets::Bound;
use super::choices::{
    AcmeChallenge, AcmeKeyType, ForwardClientCert, HttpVersion, LoadBalance, LogFormat, LogLevel,
    NextUpstream, OnOff, RestartMode, Risk, Sampler, Source, TlsVersion,
};
use super::field::{Class, Field, SettingChange, Unit, kebab_case};
use super::gateway_addresses::{GatewayAddresses, PortMapping};
use super::http_snippet::HttpSnippet;
use super::log_line::LogLineFormat;
use super::map_pattern::MapPattern;
use super::places::{KeyPairLocation, TrustLocation};
use super::serial::Serial;
use super::server_url::ServerUrl;
use super::snippet::SettingSnippet;
use super::traces::{Ratio, SpanName};
use super::user_agents::UserAgents;
use super::value::Value;

pub fn field(key: &str) -> Option<&'static Field> {
    FIELDS.iter().find(|field| field.key == key)
}

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// Default media types of ingress-nginx.
fn text_types() -> Vec<String> {
    let types = [
        "application/atom+xml",
        "application/javascript",
        "application/x-javascript",
        "application/json",
        "application/rss+xml",
        "application/vnd.ms-fontobject",
        "application/x-font-ttf",
        "application/x-web-app-manifest+json",
        "application/xhtml+xml",
        "application/xml",
        "font/opentype",
        "image/svg+xml",
        "image/x-icon",
        "text/css",
        "text/javascript",
        "text/plain",
        "text/x-component",
    ];
    types.map(str::to_owned).into()
}

const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

settings! {
    // Sources.

    /// Source of Ingresses, Services and Secrets.
    source: Source = Source::Directory,
        Restart("sources are started with the process"), None, "kubernetes";
    /// Folders with manifests and PEM files, for the directory source.
    manifests: Vec<PathBuf> = Vec::new(),
        Restart("sources are started with the process"), None, "/etc/portcullis/manifests";
    /// Kubeconfig file. Default: the Service Account of the pod, otherwise `~/.kube/config`. Changed credentials are
    /// reloaded.
    kubeconfig: Option<PathBuf> = None,
        Restart("sources are started with the process"), None, "/etc/portcullis/kubeconfig";
    /// Watches only this namespace. Default: all.
    watch_namespace: Option<String> = None,
        Restart("the watch scope is fixed when a source starts"), None, "shop";
    /// Watches only namespaces that match this label selector. Default: all.
    watch_namespace_selector: Option<String> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress=public";
    /// ConfigMap (namespace/name) with settings, for the Kubernetes source. Flags, environment and settings file take
    /// precedence.
    configmap: Option<ObjectName> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress/portcullis";
    /// ConfigMap (namespace/name) with TCP services, see `docs/layer4.md`.
    tcp_services_configmap: Option<ObjectName> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress/tcp-services";
    /// ConfigMap (namespace/name) with UDP services, see `docs/layer4.md`.
    udp_services_configmap: Option<ObjectName> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress/udp-services";
    /// IngressClass whose Ingresses are served.
    ingress_class: String = "portcullis".into(),
        Restart("the watch scope is fixed when a source starts"), None, "nginx";
    /// Controller name in the IngressClass of this gateway.
    controller_class: String = "portcullis.dev/ingress-controller".into(),
        Restart("the watch scope is fixed when a source starts"), None, "k8s.io/ingress-nginx";
    /// Controller name of the GatewayClasses whose Gateways are served.
    gateway_controller: String = "portcullis.dev/gateway-controller".into(),
        Dynamic, None, "example.com/gateways";
    /// Helm release (namespace/name) that is recorded as the owner of `helm-gateway-classes`. The chart sets it.
    helm_release: Option<ObjectName> = None,
        Dynamic, None, "portcullis/portcullis";
    /// GatewayClasses that `helm-release` would create. If one has this gateway's controller and no owner, the leader
    /// records that release, so that `helm upgrade` accepts the class.
    helm_gateway_classes: Vec<String> = Vec::new(),
        Dynamic, None, "portcullis";
    /// Addresses of Gateways: `shared` with Ingresses, `service` for a LoadBalancer Service per Gateway, or addresses
    /// and networks of this machine, from which each Gateway gets one. See [Gateway API](gateway-api.md#addresses).
    gateway_addresses: GatewayAddresses = GatewayAddresses::Shared,
        Dynamic, None, "192.0.2.0/28";
    /// Ports that listeners on the shared addresses can have besides 80 and 443, as `PORT[:LOCAL_PORT][/udp]`.
    gateway_ports: Vec<PortMapping> = Vec::new(),
        Dynamic, None, "5432, 53:5353/udp";
    /// Accepts the IngressClass in `ingress-class` regardless of its controller name.
    ingress_class_by_name: bool = false,
        Dynamic, None, "true";
    /// Serves Ingresses without a class even if the IngressClass is not the default one.
    watch_ingress_without_class: bool = false,
        Dynamic, None, "true";
    /// Namespace of the PEM files of the directory source.
    pem_namespace: String = "default".into(),
        Restart("sources are started with the process"), None, "web";
    /// Prefix of ingress-nginx annotations. The prefix `portcullis.dev` is always supported too.
    annotations_prefix: String = "nginx.ingress.kubernetes.io".into(),
        Restart("annotations are parsed when an object is loaded"), None, "ingress.example.com";
    /// Allows `auth-secret`, `auth-tls-secret`, `proxy-ssl-secret`, `auth-proxy-set-headers` and `custom-headers` of
    /// an Ingress to name an object of another namespace as `NAMESPACE/NAME`. **The author of any Ingress can then use
    /// every Secret and read every ConfigMap that the gateway can read.** Routes of the Gateway API are not affected.
    allow_cross_namespace_resources: bool = false,
        Restart("annotations are parsed when an object is loaded"), None, "true";
    /// Allows `jwt-issuer: cluster`, with which a route accepts [ServiceAccount tokens](tokens.md#serviceaccount-tokens)
    /// of this cluster.
    accept_service_account_tokens: bool = false,
        Restart("sources are started with the process"), None, "true";
    /// Allows Services of type ExternalName as backends.
    allow_external_name: bool = true,
        Dynamic, None, "false";
    /// Allows other namespaces to add paths to a host, which belongs to the namespace of its oldest Ingress or route.
    /// With `false`, their rules for that host are not served. See [shared-hosts.md](shared-hosts.md).
    allow_shared_hosts: bool = true,
        Dynamic, None, "false";
    /// Allows the annotations `server-snippet`, `configuration-snippet` and `auth-snippet`. With `false`, no such
    /// snippet runs, and the paths of an object that has one get 503. Snippets of the settings are not affected.
    allow_snippet_annotations: bool = true,
        Dynamic, None, "false";
    /// Texts that no annotation of an Ingress may contain, separated by commas. See
    /// [limits on authors](shared-hosts.md#limits-on-authors).
    annotation_value_word_blocklist: Option<String> = None,
        Restart("annotations are parsed when an object is loaded"), None, "proxy_pass,_by_lua";
    /// The highest risk that the annotations of an Ingress may have. Without a value, all are allowed.
    annotations_risk_level: Option<Risk> = None,
        Restart("annotations are parsed when an object is loaded"), None, "High";
    /// The response headers that `custom-headers` may set. Default: all.
    global_allowed_response_headers: Vec<String> = Vec::new(),
        Dynamic, None, "Cache-Control, X-Frame-Options";
    /// Serves no rule without a host, and no Ingress with `spec.defaultBackend`.
    disable_catch_all: bool = false,
        Restart("Ingresses are translated when they are loaded"), None, "true";
    /// How long the certificate of a deleted Secret stays in use, so that a Secret can be re-created without
    /// interruption.
    secret_grace_period: Duration = seconds(60),
        Dynamic, Time, "5m";
    /// Also [holds](certificates.md#the-gate) renewals that are otherwise served with a warning: those with another
    /// private root, another key type or no issuer, and those that may lack an intermediate.
    strict_renewals: bool = false,
        Dynamic, None, "true";
    /// Serial numbers of certificates that are served although [the gate](certificates.md#the-gate) would hold or
    /// report them. For a Secret, the annotation `portcullis.dev/accept-certificate` does the same.
    accept_certificates: Vec<Serial> = Vec::new(),
        Dynamic, None, "04a1f3c2";
    /// Downloads missing intermediate certificates from the issuer's URL in the certificate, under the address rules
    /// of OCSP.
    enable_ssl_chain_completion: bool = false,
        Restart("downloads are started with the process"), None, "true";

    // Listeners and process.

    /// Addresses to listen on. `::` also accepts IPv4 connections; on systems without IPv6 it means `0.0.0.0`.
    /// `localhost` means the loopback addresses of both families.
    bind_address: Vec<IpAddr> = vec![IpAddr::V6(Ipv6Addr::UNSPECIFIED)],
        Restart("listeners are opened before workers start"), None, "192.0.2.10, 2001:db8::10";
    /// Port for plain HTTP. With 0, the system selects one.
    http_port: u16 = 8080,
        Restart("listeners are opened before workers start"), None, "80";
    /// Port for HTTPS. With 0, the system selects one.
    https_port: u16 = 8443,
        Restart("listeners are opened before workers start"), None, "443";
    /// Port for plain HTTP that only redirects to HTTPS, for a load balancer that terminates TLS and sends those
    /// requests to `http-port`. Default: none.
    redirect_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "2443";
    /// Status code of the redirects on `redirect-port`: 301, 302, 303, 307 or 308.
    redirect_port_code: u16 = 308,
        Dynamic, None, "301";
    /// Listens beside another gateway of the same user that has the same TCP ports, so that a pod with `hostNetwork`
    /// starts before its predecessor stops. See [bare metal](bare-metal.md).
    share_ports: bool = false,
        Restart("listeners are opened before workers start"), None, "true";
    /// Address of the admin port, which serves health checks, metrics, the JSON API and the status page without
    /// authentication. In a pod, and with `share-ports`, 127.0.0.1 always reaches it too.
    admin_bind_address: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST),
        Restart("listeners are opened before workers start"), None, "0.0.0.0";
    /// Admin port. With 0, the system selects one.
    admin_port: u16 = 10254,
        Restart("listeners are opened before workers start"), None, "9090";
    /// Address and port of the validating admission webhook, such as `:9443`. Default: no webhook.
    validating_webhook: Option<SocketAddr> = None,
        Restart("listeners are opened before workers start"), None, "0.0.0.0:9443";
    /// ValidatingWebhookConfiguration of the webhook. The gateway updates its `caBundle`.
    validating_webhook_configuration: String = "portcullis".into(),
        Dynamic, None, "edge-admission";
    /// PEM file with the certificate of the webhook, reloaded on changes. Requires `validating-webhook-key`. Default:
    /// the gateway issues a certificate and updates the `caBundle`.
    validating_webhook_certificate: Option<PathBuf> = None,
        Restart("the webhook certificate is selected at startup"), None, "/usr/local/certificates/cert";
    /// PEM file with the private key for `validating-webhook-certificate`.
    validating_webhook_key: Option<PathBuf> = None,
        Restart("the webhook certificate is selected at startup"), None, "/usr/local/certificates/key";
    /// Metrics of requests that are omitted, with or without the prefix `nginx_ingress_controller_`. Each
    /// histogram takes about 3 KB for each route with traffic.
    exclude_socket_metrics: Vec<String> = Vec::new(),
        Dynamic, None, "request_size, response_size";
    /// `on` gives the metrics of requests [the labels and values of ingress-nginx](metrics.md#as-in-ingress-nginx).
    /// Without a value, it is `on` with the controller class of ingress-nginx.
    nginx_metrics: Option<OnOff> = None,
        Restart("the series of a route keep their buckets"), None, "off";
    /// With `nginx-metrics`, the upper bounds of durations in seconds. The 32 smallest are used.
    time_buckets: Vec<Bound> = Bound::all([0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0]),
        Restart("the series of a route keep their buckets"), None, "0.1, 1, 60";
    /// The same for `request_size` and `response_size`, in bytes.
    length_buckets: Vec<Bound> = Bound::all((1..=10).map(|step| f64::from(10 * step))),
        Restart("the series of a route keep their buckets"), None, "1000, 100000";
    /// The same for `bytes_sent`.
    size_buckets: Vec<Bound> = Bound::all((1..=7).map(|power| 10_f64.powi(power))),
        Restart("the series of a route keep their buckets"), None, "1000, 100000";
    /// With `nginx-metrics`, `false` leaves the label `host` empty.
    metrics_per_host: bool = true,
        Dynamic, None, "false";
    /// With `nginx-metrics`, counts the requests for unknown hosts, as those of the host `_unknown`.
    metrics_per_undefined_host: bool = false,
        Dynamic, None, "true";
    /// With `nginx-metrics`, the label `status` is a class such as `2xx`.
    report_status_classes: bool = false,
        Dynamic, None, "true";
    /// Answers other machines on the admin port only for `/healthz`, `/readyz` and `/metrics`, unless `admin-hosts` is
    /// set.
    admin_local_only: bool = false,
        Dynamic, None, "true";
    /// Host names that are allowed in requests to the admin port, in addition to IP addresses and `localhost`.
    /// Requests that the gateway proxied are allowed for these names only.
    admin_hosts: Vec<String> = Vec::new(),
        Dynamic, None, "portcullis-admin.ingress.svc";
    /// Expects a PROXY protocol header on every connection to the HTTP and HTTPS ports.
    use_proxy_protocol: bool = false,
        Restart("the PROXY protocol is configured when a listener opens"), None, "true";
    /// Number of worker threads. 0 means one per CPU core.
    workers: usize = 0,
        Restart("worker threads and their sockets are created at startup"), Count("threads"), "4";
    /// Folder for data that must survive a restart: OCSP responses, objects (including private keys) and, without a
    /// cluster, the data of the CA. Without it, `local-ca` and ACME use `~/.local/share/portcullis`.
    state_dir: Option<PathBuf> = None,
        Restart("the state directory is read only at startup"), None, "/var/lib/portcullis";
    /// Stores objects in `state-dir`. In a cluster they include Secrets with private keys, so that the gateway can start
    /// while the API server is unavailable. For a folder they are the last good manifests, without Secrets. Both
    /// keep a certificate with its key while [its replacement is held](certificates.md#the-gate).
    keep_objects: bool = true,
        Restart("sources are started with the process"), None, "false";
    /// What happens if a restart-requiring setting changes: `automatic` starts a new generation, `manual` waits for
    /// SIGHUP, and `off` waits for a restart of the whole gateway.
    restart: RestartMode = RestartMode::Automatic,
        Dynamic, None, "manual";
    /// How long a new generation may take to become ready.
    restart_timeout: Duration = seconds(60),
        Dynamic, Time, "2m";
    /// How long open connections may continue when their generation stops.
    worker_shutdown_timeout: Duration = seconds(240),
        Dynamic, Time, "30s";
    /// After `SIGTERM`, serves new connections until the long requests have ended or `worker-shutdown-timeout` has
    /// passed. For host ports, which no other pod can take over meanwhile. See [bare metal](bare-metal.md).
    accept_while_draining: bool = false,
        Dynamic, None, "true";

    // Status and logs.

    /// Writes addresses to the status of Ingresses.
    update_status: bool = true,
        Dynamic, None, "false";
    /// Address for the status of Ingresses. Takes precedence over `publish-service`.
    publish_status_address: Option<String> = None,
        Dynamic, None, "203.0.113.7";
    /// Service (namespace/name) whose addresses are written to the status of Ingresses. Default: the addresses of the
    /// nodes.
    publish_service: Option<ObjectName> = None,
        Dynamic, None, "ingress/portcullis";
    /// Writes the internal instead of the external addresses of the nodes, unless one of the two settings above is
    /// set.
    report_node_internal_ip_address: bool = false,
        Dynamic, None, "true";
    /// Name of the Lease for leader election, in the namespace of the gateway. Several gateways in one namespace need
    /// different names.
    election_id: String = "portcullis-leader".into(),
        Restart("leader election starts with the process"), None, "edge-leader";
    /// Removes the addresses from the status of Ingresses when the last replica stops.
    update_status_on_shutdown: bool = false,
        Dynamic, None, "true";
    /// Minimum severity of log lines: `error`, `warn`, `info`, `debug` or `trace`.
    log_level: LogLevel = LogLevel::Info,
        Dynamic, None, "debug";
    /// Format of the log and the access log: `text` or `json`.
    log_format: LogFormat = LogFormat::Text,
        Dynamic, None, "json";
    /// Logs every request, see [admin.md](admin.md#the-access-log) for the fields.
    access_log: bool = true,
        Dynamic, None, "false";
    /// Custom access log format with nginx variables, such as `$remote_addr` and `$http_user_agent`. See
    /// [admin.md](admin.md#the-access-log) for all variables. With the controller class of ingress-nginx, it is read as
    /// a string of nginx in single quotes: escapes are resolved, and `' '` joins two strings.
    log_format_upstream: Option<LogLineFormat> = None,
        Dynamic, None, "$remote_addr \"$request\" $status";
    /// Escapes values in `log-format-upstream` for JSON strings.
    log_format_escape_json: bool = false,
        Dynamic, None, "true";
    /// Does not escape quotes and backslashes in `log-format-upstream`.
    log_format_escape_none: bool = false,
        Dynamic, None, "true";
    /// Does not log requests with these paths (including the query). Each is compared as text, as a regular
    /// expression after `~`, or as one that ignores case after `~*`.
    skip_access_log_urls: Vec<MapPattern> = Vec::new(),
        Dynamic, None, "/healthz, ~^/static/";

    // Traces.

    /// Records [traces](tracing.md) of requests, unless an Ingress sets the annotation.
    enable_opentelemetry: bool = false,
        Dynamic, None, "true";
    /// Name or address of the collector, which must accept OTLP over gRPC without TLS. Required for traces.
    otlp_collector_host: Option<String> = None,
        Dynamic, None, "collector.monitoring.svc";
    /// Port of the collector.
    otlp_collector_port: u16 = 4317,
        Dynamic, None, "14317";
    /// Name of the spans, with [variables](tracing.md#spans). Default: the method and the path of the rule.
    opentelemetry_operation_name: Option<SpanName> = None,
        Dynamic, None, "HTTP $request_method $service_name";
    /// Continues the trace in the `traceparent` header of the client. Otherwise each request starts a new one.
    opentelemetry_trust_incoming_span: bool = true,
        Dynamic, None, "false";
    /// `service.name` of the spans.
    otel_service_name: String = "portcullis".into(),
        Dynamic, None, "edge";
    /// Requests whose spans are recorded: `AlwaysOn`, `AlwaysOff` or `TraceIdRatioBased`.
    otel_sampler: Sampler = Sampler::AlwaysOn,
        Dynamic, None, "TraceIdRatioBased";
    /// Share of the traces that `TraceIdRatioBased` records, from 0 to 1.
    otel_sampler_ratio: Ratio = Ratio::ONE_PERCENT,
        Dynamic, None, "0.25";
    /// Follows the sampling decision in a trusted `traceparent` header instead of `otel-sampler`.
    otel_sampler_parent_based: bool = true,
        Dynamic, None, "false";
    /// Maximum number of spans that wait for their export. Further ones are dropped.
    otel_max_queuesize: usize = 2048,
        Dynamic, Count("spans"), "16384";
    /// Maximum number of spans per export.
    otel_max_export_batch_size: usize = 512,
        Dynamic, Count("spans"), "1024";
    /// How long a batch that is not full waits for more spans.
    otel_schedule_delay_millis: u32 = 5000,
        Dynamic, Count("milliseconds"), "1000";

    // TLS.

    /// Secret (namespace/name) with the certificate for clients whose server name has no certificate.
    default_ssl_certificate: Option<ObjectName> = None,
        Dynamic, None, "ingress/default-tls";
    /// Allows requests for any host on connections without SNI that use the default certificate.
    default_certificate_any_host: bool = true,
        Dynamic, None, "false";
    /// Rejects TLS connections without SNI or with a name that no certificate covers.
    ssl_reject_handshake: bool = false,
        Dynamic, None, "true";
    /// Enables the annotation `ssl-passthrough`, which forwards TLS connections to backends without terminating TLS.
    enable_ssl_passthrough: bool = false,
        Dynamic, None, "true";
    /// Allowed TLS versions: `TLSv1.2`, `TLSv1.3`.
    ssl_protocols: Vec<TlsVersion> = vec![TlsVersion::Tls12, TlsVersion::Tls13],
        Dynamic, None, "TLSv1.3";
    /// TLS 1.2 cipher suites in order of preference, with their OpenSSL names. Default: all supported ones.
    ssl_ciphers: Vec<String> = Vec::new(),
        Dynamic, OpenSslNames, "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256";
    /// Key exchange groups in order of preference. Default: X25519MLKEM768, X25519, P-256, P-384.
    ssl_ecdh_curve: Vec<String> = Vec::new(),
        Dynamic, OpenSslNames, "X25519:prime256v1";
    /// Allows clients to resume sessions with tickets.
    ssl_session_tickets: bool = true,
        Dynamic, None, "false";
    /// Largest plaintext in a TLS record to a client, from 512 bytes to 16k, which is the default. Other values count as
    /// the nearest of these limits. The first 16k of a connection are in records of at most 4k. Some embedded clients have a smaller buffer.
    ssl_buffer_size: Option<u64> = None,
        Dynamic, Bytes, "4k";
    /// Secret (namespace/name) of type `portcullis.dev/session-ticket-keys` with ticket keys for all replicas.
    /// Default: each replica generates and rotates its own keys.
    ssl_session_ticket_secret: Option<ObjectName> = None,
        Restart("the watches for Secrets in settings are set up at startup"), None, "ingress/session-tickets";
    /// How long a TLS session can be resumed.
    ssl_session_timeout: Duration = seconds(600),
        Dynamic, Time, "1h";
    /// Timeout for TLS handshakes.
    tls_handshake_timeout: Duration = seconds(10),
        Dynamic, Time, "5s";
    /// Concurrent TLS handshakes per worker. [Beyond it](limits.md#handshakes), new clients wait if memory is scarce.
    max_handshakes: usize = 512,
        Dynamic, Count("handshakes per worker"), "2048";
    /// Fetches and staples OCSP responses. `false` also disables the checks with CRLs and ARI.
    enable_ocsp: bool = true,
        Dynamic, None, "false";
    /// Private, loopback or link-local networks to which requests for OCSP, CRLs and ARI are allowed.
    ocsp_allowed_cidrs: Vec<IpNet> = Vec::new(),
        Dynamic, None, "10.0.0.0/8";
    /// How long a certificate with the must-staple extension waits for its first OCSP response before it is used
    /// without one.
    ocsp_must_staple_deadline: Duration = seconds(30),
        Dynamic, Time, "10s";
    /// Timeout for OCSP requests, and for a pause in a response with a CRL or ARI.
    ocsp_timeout: Duration = seconds(5),
        Dynamic, Time, "2s";
    /// Maximum number of concurrent OCSP requests.
    ocsp_concurrency: usize = 8,
        Dynamic, Count("requests"), "32";
    /// Replacements for the OCSP responders and CRL URLs in certificates, as `http://old=http://new`.
    ocsp_responder_overrides: BTreeMap<String, HttpUrl> = BTreeMap::new(),
        Dynamic, None, "http://ocsp.example.com=http://ocsp.internal:8080";
    /// HTTP proxy for OCSP, CRLs and ARI.
    ocsp_proxy: Option<HttpUrl> = None,
        Dynamic, None, "http://proxy.internal:3128";
    /// Downloads the CRLs of served certificates to detect their [revocation](revocation.md).
    enable_crl_checks: bool = true,
        Dynamic, None, "false";
    /// Requests the renewal information (ARI) of served certificates that other ACME clients renew, to detect an
    /// announced [revocation](revocation.md) or an overdue renewal.
    enable_ari_checks: bool = true,
        Dynamic, None, "false";
    /// ACME directories for `enable-ari-checks`, as `NAME=URL`. `NAME` is a part of the common name or organization of
    /// the issuer. Let's Encrypt, Google Trust Services and ZeroSSL need no entry.
    ari_directories: BTreeMap<String, HttpUrl> = BTreeMap::new(),
        Dynamic, None, "ExampleCorp=https://ca.internal/acme/directory";

    // Automatic certificates.

    /// Issues certificates for development hosts such as `app.localhost`, from the CA whose root `portcullis trust`
    /// installs.
    local_ca: bool = false,
        Restart("issuers are started with the process"), None, "true";
    /// Contact address for ACME. Setting it accepts the terms of service of the CA, and orders certificates for the
    /// hosts in `tls` entries without `secretName`.
    acme_email: Option<String> = None,
        Restart("issuers are started with the process"), None, "ops@example.com";
    /// Directory URL of the ACME CA.
    acme_directory: String = "https://acme-v02.api.letsencrypt.org/directory".into(),
        Restart("issuers are started with the process"), None, "https://ca.internal/acme/directory";
    /// PEM file with the root certificates for the connection to `acme-directory` and `ari-directories`. Default: public
    /// CAs. OCSP responders and CRLs with an HTTPS URL may also have a certificate of these roots.
    acme_roots: Option<PathBuf> = None,
        Restart("issuers are started with the process"), None, "/etc/portcullis/acme-roots.pem";
    /// Key ID for external account binding, if the CA requires it.
    acme_eab_key_id: Option<String> = None,
        Restart("issuers are started with the process"), None, "kid-1";
    /// File with the HMAC key for `acme-eab-key-id`, in base64url.
    acme_eab_key_file: Option<PathBuf> = None,
        Restart("issuers are started with the process"), None, "/etc/portcullis/eab-key";
    /// Certificate profile of the CA, such as `tlsserver` or `shortlived`. Applies from the next renewal. Default: that
    /// of the CA.
    acme_profile: Option<String> = None,
        Restart("issuers are started with the process"), None, "shortlived";
    /// Key type of the certificates of `acme-directory`: `ecdsa-p256`, `ecdsa-p384`, `rsa-2048`, `rsa-3072` or
    /// `rsa-4096`. Applies from the next order.
    acme_key_type: AcmeKeyType = AcmeKeyType::EcdsaP256,
        Restart("issuers are started with the process"), None, "rsa-2048";
    /// Selects among the chains that the CA offers, by the common name of the issuer of the topmost certificate. Applies
    /// from the next order. Without a match, the gateway uses the default chain of the CA.
    acme_preferred_chain: Option<String> = None,
        Restart("issuers are started with the process"), None, "ISRG Root X1";
    /// YAML file with ACME accounts for particular domains, see [acme.md](acme.md#several-accounts).
    acme_accounts: Option<PathBuf> = None,
        Restart("issuers are started with the process"), None, "/etc/portcullis/acme-accounts.yaml";
    /// ACME challenge types: `http-01`, `tls-alpn-01`. After a failure, the next one is used.
    acme_challenges: Vec<AcmeChallenge> = AcmeChallenge::ALL.into(),
        Restart("issuers are started with the process"), None, "tls-alpn-01";
    /// Orders the first certificate of a host at its first TLS handshake instead of in advance.
    acme_on_demand: bool = false,
        Restart("issuers are started with the process"), None, "true";
    /// YAML file with DNS providers, and the domains and namespaces that use them for DNS-01, see
    /// [wildcards](acme.md#dns-01-and-wildcards).
    acme_dns: Option<PathBuf> = None,
        Restart("issuers are started with the process"), None, "/etc/portcullis/acme-dns.yaml";
    /// Public IP addresses of the gateway that get a certificate, for clients that send no server name.
    acme_addresses: Vec<IpAddr> = Vec::new(),
        Restart("issuers are started with the process"), None, "203.0.113.7, 2001:db8::7";
    /// Service that approves certificates for server names that are not configured, see
    /// [customer domains](acme.md#customer-domains).
    acme_ask_url: Option<HttpUrl> = None,
        Restart("issuers are started with the process"), None, "http://accounts.shop.svc/tls/ask";
    /// Maximum number of domains that `acme-ask-url` can approve.
    acme_ask_limit: usize = 5000,
        Restart("issuers are started with the process"), None, "200";
    /// Maximum number of domains that `acme-ask-url` can approve in an hour.
    acme_ask_rate: usize = 50,
        Restart("issuers are started with the process"), None, "500";
    /// Secret (namespace/name) in which replicas share ACME accounts and certificates. Required for ACME with the
    /// Kubernetes source.
    acme_secret: Option<ObjectName> = None,
        Restart("issuers are started with the process"), None, "portcullis/portcullis-acme";

    // The mesh.

    /// Port that requires client certificates of the mesh. With 0, the system selects one. Default: none.
    mesh_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "15443";
    /// Port for HBONE tunnels from ambient node proxies, usually 15008. With 0, the system selects one. Default:
    /// none.
    hbone_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "15008";
    /// Certificate of the gateway in the mesh: a Secret (namespace/name), a folder, or a file with key and chain.
    hbone_certificate: Option<KeyPairLocation> = None,
        Dynamic, None, "ingress/portcullis-mesh";
    /// Controller name of the GatewayClasses whose Gateways are waypoints on the HBONE port.
    waypoint_controller: String = "portcullis.dev/waypoint-controller".into(),
        Dynamic, None, "example.com/waypoints";
    /// Service (namespace/name) whose port 15008 leads to the HBONE port. Its ClusterIPs are written to the status of
    /// waypoints.
    waypoint_service: Option<ObjectName> = None,
        Dynamic, None, "ingress/portcullis-mesh";
    /// Requires client certificates for HBONE tunnels. Without a certificate, a tunnel has no identity.
    hbone_client_certificate: bool = true,
        Dynamic, None, "false";
    /// How long an HBONE tunnel can be idle.
    hbone_idle_timeout: Duration = seconds(3600),
        Dynamic, Time, "10m";
    /// Root certificates (`root-cert.pem`) and revocation lists (`ca-crl.pem`) of the mesh: a ConfigMap
    /// (namespace/name), `secret:` with a Secret (namespace/name), or an absolute path.
    mesh_trust_bundle: TrustLocation = TrustLocation::ConfigMap(ObjectName::new("istio-system", "istio-ca-root-cert")),
        Dynamic, None, "secret:mesh/roots";
    /// Closes the tunnels and streams of a mesh client when its certificate expires. Default: they stay open, and only
    /// new ones need a valid certificate.
    mesh_close_at_expiry: bool = false,
        Dynamic, None, "true";
    /// Namespace whose policies apply to the whole mesh.
    mesh_root_namespace: String = "istio-system".into(),
        Restart("the watch scope is fixed when a source starts"), None, "mesh";
    /// Trust domain of the mesh. Clients from other trust domains are rejected.
    mesh_trust_domain: String = "cluster.local".into(),
        Dynamic, None, "mesh.example";
    /// Aliases of the trust domain.
    mesh_trust_domain_aliases: Vec<String> = Vec::new(),
        Dynamic, None, "old.example";
    /// Handling of the header `x-forwarded-client-cert`: `sanitize-set` replaces it with the client certificate.
    forward_client_cert: ForwardClientCert = ForwardClientCert::SanitizeSet,
        Dynamic, None, "sanitize";
    /// Networks from which `x-forwarded-client-cert` can be forwarded.
    forward_client_cert_cidr: Vec<IpNet> = Vec::new(),
        Dynamic, None, "10.0.0.0/8";

    // The workload CA.

    /// Runs the workload CA, in separate threads.
    ca: bool = false,
        Restart("the CA is started with the process"), None, "true";
    /// Address of the CA's CSR service.
    ca_bind_address: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST),
        Restart("listeners are opened before workers start"), None, "10.0.0.5";
    /// Port of the CA's CSR service. With 0, the system selects one.
    ca_port: u16 = 8060,
        Restart("listeners are opened before workers start"), None, "15012";
    /// Port of the CA's SPIFFE bundle endpoint on `ca-bind-address`. Default: disabled.
    ca_bundle_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "8061";
    /// Namespace for the Secrets of the CA.
    ca_storage_namespace: String = "istio-system".into(),
        Restart("the CA is started with the process"), None, "mesh";
    /// SPIFFE trust domain of issued certificates.
    ca_trust_domain: String = "cluster.local".into(),
        Restart("the CA is started with the process"), None, "mesh.example";
    /// Folder with a plugged-in CA certificate and key. Default: the Secret `cacerts`, otherwise a self-signed root
    /// certificate.
    ca_dir: Option<PathBuf> = None,
        Restart("the CA is started with the process"), None, "/etc/cacerts";
    /// SHA-256 fingerprint of a published root that the CA gives up, to [start over](ca-trust.md#starting-over).
    ca_replace_root: Option<String> = None,
        Restart("the CA is started with the process"), None, "5f1d4c0a9b7e36d28c4f90ab13e7d6524b8a0c9fe2d7153a6c48b0f9e1d3a725";
    /// Issues a Secret with a certificate for every ServiceAccount.
    ca_accounts: bool = true,
        Restart("the CA is started with the process"), None, "false";
    /// Issues these Secrets also in namespaces without the labels `ca.istio.io/env` and `ca.istio.io/override`.
    ca_enable_namespaces_by_default: bool = true,
        Restart("the CA is started with the process"), None, "false";
    /// Additional DNS names in these Secrets, as `account.namespace:name`.
    ca_custom_dns_names: Vec<String> = Vec::new(),
        Restart("the CA is started with the process"), None, "web.shop:web.shop.svc";
    /// Removes DNS names that are not configured from these Secrets. Default: a valid certificate keeps its names.
    ca_prune_dns_names: bool = false,
        Restart("the CA is started with the process"), None, "true";
    /// Signs the PodCertificateRequests for this signer name, and publishes its ClusterTrustBundle. Requires
    /// Kubernetes 1.37.
    ca_pod_certificate_signer: Option<String> = None,
        Restart("the CA is started with the process"), None, "portcullis.dev/workload";
    /// Issues TLS Secrets for Ingresses with the annotation `issue-certificate`.
    ca_ingress_certificates: bool = true,
        Restart("the CA is started with the process"), None, "false";
    /// DNS names and IP addresses in the certificate of the CSR service.
    ca_host_identities: Vec<String> =
            vec!["istio-ca".into(), "istio-citadel".into(), "localhost".into(), "127.0.0.1".into()],
        Restart("the CA is started with the process"), None, "portcullis.ingress.svc";
    /// Trusted token issuers with their keys, as `issuer=file` or `issuer=https://…`.
    ca_jwt_issuers: BTreeMap<String, String> = BTreeMap::new(),
        Restart("the CA is started with the process"), None, "https://issuer.example=/etc/jwks.json";
    /// PEM file with the root certificates for HTTPS URLs in `ca-jwt-issuers`. Default: public CAs.
    ca_jwks_roots: Option<PathBuf> = None,
        Restart("the CA is started with the process"), None, "/etc/issuer-roots.pem";
    /// Accepted token audiences.
    ca_token_audiences: Vec<String> = vec!["istio-ca".into()],
        Restart("the CA is started with the process"), None, "istio-ca, mesh";
    /// ID of the cluster in requests to the CA. Requests without an ID are accepted too.
    ca_cluster_id: String = "Kubernetes".into(),
        Restart("the CA is started with the process"), None, "east";
    /// ServiceAccounts (namespace/name) that can request certificates for the workloads on their node.
    ca_trusted_node_accounts: Vec<ObjectName> = Vec::new(),
        Restart("the CA is started with the process"), None, "istio-system/ztunnel";
    /// Default lifetime of workload certificates.
    ca_workload_cert_ttl: Duration = seconds(24 * 3600),
        Restart("the CA is started with the process"), Time, "12h";
    /// Maximum lifetime that workloads can request.
    ca_max_workload_cert_ttl: Duration = seconds(90 * 24 * 3600),
        Restart("the CA is started with the process"), Time, "72h";
    /// Lifetime of certificates in Secrets.
    ca_secret_cert_ttl: Duration = seconds(90 * 24 * 3600),
        Restart("the CA is started with the process"), Time, "720h";
    /// ServiceAccount (namespace/name) whose identity the gateway presents to backends with `backend-mtls`.
    ca_gateway_account: Option<ObjectName> = None,
        Restart("the CA is started with the process"), None, "ingress/portcullis";

    // Redirects and HSTS.

    /// Redirects HTTP to HTTPS if an Ingress of the host has a `tls` section. A certificate file alone causes no
    /// redirect.
    ssl_redirect: bool = true,
        Dynamic, None, "false";
    /// Redirects HTTP to HTTPS for all hosts.
    force_ssl_redirect: bool = false,
        Dynamic, None, "true";
    /// Status code of redirects to HTTPS: 301, 302, 303, 307 or 308.
    http_redirect_code: u16 = 308,
        Dynamic, None, "301";
    /// Always includes `https-port` in redirects to HTTPS, unless it is 443. Default: only if the `Host` of the
    /// request names `http-port`.
    use_port_in_redirects: bool = false,
        Dynamic, None, "true";
    /// Path prefixes that are served over plain HTTP without a redirect, even on a host with `auth-tls-*`. They are
    /// compared with the paths of rules, not of requests. Listed rules below `/.well-known/acme-challenge` also skip
    /// snippets and stay open if their host is closed; on all others, these apply.
    no_tls_redirect_locations: Vec<String> = vec!["/.well-known/acme-challenge".into()],
        Dynamic, None, "/.well-known/acme-challenge, /healthz";
    /// Sends `Strict-Transport-Security` (RFC 6797) over HTTPS, except for `localhost`, `*.localhost`, `*.test`,
    /// IP addresses and certificates of the local CA.
    hsts: bool = true,
        Dynamic, None, "false";
    /// `max-age` of `Strict-Transport-Security`.
    hsts_max_age: u64 = 31_536_000,
        Dynamic, Seconds, "63072000";
    /// Adds `includeSubDomains` to `Strict-Transport-Security`.
    hsts_include_subdomains: bool = true,
        Dynamic, None, "false";
    /// Adds `preload` to `Strict-Transport-Security`, for the preload lists of browsers.
    hsts_preload: bool = false,
        Dynamic, None, "true";

    // Clients.

    /// Enables HTTP/2.
    use_http2: bool = true,
        Dynamic, None, "false";
    /// Maximum number of concurrent requests per HTTP/2 connection.
    http2_max_concurrent_streams: u32 = 128,
        Dynamic, Count("streams"), "256";
    /// Allows [WebSockets over HTTP/2 and HTTP/3](http.md#websockets-over-http2-and-http3) on new connections. With
    /// `false`, browsers open an HTTP/1.1 connection for each WebSocket.
    use_extended_connect: bool = true,
        Dynamic, None, "false";
    /// Enables [HTTP/3](http3.md) on the UDP port with the number of `https-port`.
    use_http3: bool = false,
        Restart("listeners are opened before workers start"), None, "true";
    /// Maximum number of concurrent requests per HTTP/3 connection.
    http3_max_concurrent_streams: u32 = 128,
        Dynamic, Count("streams"), "256";
    /// UDP port in `Alt-Svc`. By default the port in the URL of the request, which is usually 443.
    http3_advertised_port: Option<u16> = None,
        Dynamic, None, "443";
    /// How long clients remember `Alt-Svc`. With 0, they forget it and return to TCP.
    http3_advertised_time: Duration = seconds(3600),
        Dynamic, Time, "24h";
    /// Validates the address of every QUIC client before the handshake, which takes one more round trip. Otherwise
    /// only busy workers do so.
    quic_retry: bool = false,
        Dynamic, None, "true";
    /// Maximum number of open connections per worker. If it is reached, a new connection replaces an idle one from
    /// the client network with the most connections. The [limit on open files](limits.md#open-files) can lower it.
    max_connections: usize = 16_384,
        Dynamic, Count("connections per worker"), "65536";
    /// Memory of all processes of the gateway, including their socket buffers. From half of it, the gateway [sheds
    /// load](limits.md#memory). 0 means the limit of the cgroup, or else the memory of the machine.
    memory_limit: Option<u64> = None,
        Dynamic, Bytes, "512m";
    /// Timeout for idle client connections. 0 closes them after each response.
    keep_alive: Duration = seconds(75),
        Dynamic, Time, "30s";
    /// Requests after which a client connection is closed in order, so that clients behind a TCP load balancer find new
    /// replicas. Without a value, it is 1000 with the controller class of ingress-nginx, and otherwise unlimited.
    keep_alive_requests: Option<u32> = None,
        Dynamic, Count("requests"), "10000";
    /// Timeout for receiving the request headers.
    client_header_timeout: Duration = seconds(10),
        Dynamic, Time, "60s";
    /// Timeout for pauses while receiving a request body.
    client_body_timeout: Duration = seconds(60),
        Dynamic, Time, "20s";
    /// Maximum size of the request headers.
    client_max_header_bytes: usize = 64 * KIB as usize,
        Dynamic, Bytes, "32k";
    /// Maximum number of request headers.
    client_max_header_count: usize = 100,
        Dynamic, Count("fields"), "200";
    /// Maximum size of a request body. 0 means no limit.
    proxy_body_size: Option<u64> = Some(MIB),
        Dynamic, Bytes, "8m";
    /// `on` [buffers request bodies](backends.md#request-buffering), so that slow clients occupy no backend and each
    /// body has a `Content-Length`, unless a route sets the annotation. Without a value, it is `on` only for Ingresses
    /// with the controller class of ingress-nginx.
    proxy_request_buffering: Option<OnOff> = None,
        Dynamic, None, "off";
    /// `on` [buffers responses](backends.md#response-buffering) for slow clients, unless a route sets the annotation.
    proxy_buffering: OnOff = OnOff(false),
        Dynamic, None, "on";
    /// Size of the file for one buffered response, unless an Ingress sets the annotation. 0 buffers only in memory.
    proxy_max_temp_file_size: u64 = 1024 * MIB,
        Dynamic, Bytes, "64m";
    /// Folder for buffered bodies above 64 KiB. Without it, `$TMPDIR` or `/tmp` is used.
    request_buffer_dir: Option<PathBuf> = None,
        Dynamic, None, "/var/cache/portcullis";
    /// Total size of the buffered bodies in `request-buffer-dir`. One namespace can use 80 % of it, and responses half.
    request_buffer_limit: u64 = 1024 * MIB,
        Dynamic, Bytes, "8g";
    /// Keeps the [case of header names](http.md#case-of-header-names) over HTTP/1, for clients and backends that
    /// depend on it. Otherwise they are sent in lower case.
    preserve_header_case: bool = false,
        Dynamic, None, "true";
    /// `on` [accepts invalid messages and unusual paths](http.md#tolerant-http) that have only one meaning. Without a
    /// value, it is `on` with the controller class of ingress-nginx, except for the paths and responses of Gateway API
    /// routes.
    tolerant_http: Option<OnOff> = None,
        Dynamic, None, "on";
    /// Forwards request headers with underscores in their names. Those of calls to gRPC backends are always forwarded.
    enable_underscores_in_headers: bool = false,
        Dynamic, None, "true";
    /// Adds an `X-Request-ID` to requests without one. IDs from clients are kept if they have at most 128 characters,
    /// which must be letters, digits or `-_.:=+/|@~`.
    generate_request_id: bool = true,
        Dynamic, None, "false";
    /// Pseudonym of the gateway in the `Via` header of requests and responses. Some backends, such as nginx, do not
    /// compress responses to requests with this header. Default: no header.
    via: Option<String> = None,
        Dynamic, None, "edge";
    /// Adds a `Server` header with the name of the gateway to responses.
    server_tokens: bool = false,
        Dynamic, None, "true";
    /// Forwards the `Server` header of backends.
    allow_backend_server_header: bool = false,
        Dynamic, None, "true";
    /// Compresses responses with gzip if the client accepts it. Responses that are already compressed are not
    /// changed.
    use_gzip: bool = false,
        Dynamic, None, "true";
    /// Compression level of gzip, from 1 (fast) to 9.
    gzip_level: u32 = 1,
        Dynamic, None, "5";
    /// Minimum length of responses that are compressed with gzip or zstd, if known.
    gzip_min_length: u64 = 256,
        Dynamic, Bytes, "1k";
    /// Media types that are compressed with gzip or zstd, in addition to `text/html`. `*` means all.
    gzip_types: Vec<String> = text_types(),
        Dynamic, None, "application/json text/css";
    /// Regular expression for the `User-Agent` of clients that get no gzip, or `msie6`. It ignores case.
    gzip_disable: Option<UserAgents> = None,
        Dynamic, None, "^LegacyClient/";
    /// Compresses responses with brotli if the client accepts it.
    enable_brotli: bool = false,
        Dynamic, None, "true";
    /// Compression level of brotli, from 1 (fast) to 11. Levels above 6 need much CPU time.
    brotli_level: u32 = 4,
        Dynamic, None, "6";
    /// Minimum length of responses that are compressed with brotli, if known.
    brotli_min_length: u64 = 20,
        Dynamic, Bytes, "1k";
    /// Media types that are compressed with brotli, in addition to `text/html`. `*` means all.
    brotli_types: Vec<String> = text_types(),
        Dynamic, None, "application/json text/css";
    /// Compresses responses with zstd if the client accepts it.
    enable_zstd: bool = false,
        Dynamic, None, "true";
    /// Compression level of zstd, from 1 (fast) to 19.
    zstd_level: u32 = 3,
        Dynamic, None, "6";
    /// ConfigMap (namespace/name) whose keys and values are response headers of all routes. Values may contain
    /// variables as in the annotation `auth-cache-key`.
    add_headers: Option<ObjectName> = None,
        Dynamic, None, "ingress/response-headers";
    /// ConfigMap (namespace/name) whose keys and values are request headers that all backends get. An empty value
    /// removes the header.
    proxy_set_headers: Option<ObjectName> = None,
        Dynamic, None, "ingress/request-headers";
    /// [Variables and zones](snippets.md#definitions) for all snippets: `map`, `geo`, `geoip2` and `limit_req_zone`.
    /// `limit_req` applies to all hosts. Other directives are reported, and close all routes if they may restrict access.
    http_snippet: HttpSnippet = HttpSnippet::default(),
        Dynamic, None, "map $http_user_agent $is_crawler { default 0; ~*bot 1; }";
    /// Defines the [variables of MaxMind databases](geoip.md) for snippets, headers and the access log.
    use_geoip2: bool = false,
        Dynamic, None, "true";
    /// The databases of `use-geoip2`. Each is the file `EDITION.mmdb` in `geoip2-dir`.
    maxmind_edition_ids: Vec<String> = vec!["GeoLite2-City".into(), "GeoLite2-ASN".into()],
        Dynamic, None, "GeoLite2-Country";
    /// Folder with the databases of `use-geoip2`.
    geoip2_dir: PathBuf = "/etc/ingress-controller/geoip".into(),
        Dynamic, None, "/var/lib/GeoIP";
    /// Media type of a text that a snippet returns without `default_type`. Default: `text/html` if the text starts
    /// with a tag, otherwise `text/plain`.
    default_type: Option<String> = None,
        Dynamic, None, "application/json";
    /// nginx configuration for all hosts, as in the annotation [`server-snippet`](annotations.md#server-snippet).
    server_snippet: SettingSnippet<true> = SettingSnippet::default(),
        Dynamic, None, "add_header X-Frame-Options DENY;";
    /// nginx configuration for all routes, as in the annotation
    /// [`configuration-snippet`](annotations.md#configuration-snippet).
    location_snippet: SettingSnippet<false> = SettingSnippet::default(),
        Dynamic, None, "proxy_set_header X-Gateway edge;";
    /// Response headers of backends that are removed.
    hide_headers: Vec<String> = Vec::new(),
        Dynamic, None, "X-Powered-By, X-Runtime";
    /// Start of the URLs in redirects of backends that `proxy-redirect-to` replaces, unless an Ingress sets the
    /// annotation.
    proxy_redirect_from: Option<String> = None,
        Dynamic, None, "http://";
    /// Replacement for `proxy-redirect-from`.
    proxy_redirect_to: Option<String> = None,
        Dynamic, None, "https://";
    /// Old and new `Domain` for cookies of backends, unless an Ingress sets the annotation.
    proxy_cookie_domain: Option<String> = None,
        Dynamic, None, "localhost $host";
    /// Old and new start of the `Path` for cookies of backends, unless an Ingress sets the annotation.
    proxy_cookie_path: Option<String> = None,
        Dynamic, None, "/internal/ /";
    /// Sends path and query of the client's request to backends in `X-Original-URI`.
    proxy_add_original_uri_header: bool = false,
        Dynamic, None, "true";
    /// HTTP version for backends, `1.0` or `1.1`, unless an Ingress sets the annotation.
    proxy_http_version: HttpVersion = HttpVersion::Http11,
        Dynamic, None, "1.0";
    /// Timeout for the PROXY protocol header.
    proxy_protocol_header_timeout: Duration = seconds(5),
        Dynamic, Time, "2s";
    /// Networks of trusted proxies and load balancers, whose PROXY protocol and `X-Forwarded-*` headers are used. If
    /// empty, PROXY protocol headers are trusted from all addresses, but of the `X-Forwarded-*` headers only
    /// `X-Forwarded-Proto`, and only from private networks. Address lists must then allow the peer and every address
    /// that it forwards.
    proxy_real_ip_cidr: Vec<IpNet> = Vec::new(),
        Dynamic, None, "10.0.0.0/8, 2001:db8::/32";
    /// Client addresses that are allowed, unless an Ingress sets the annotation. Default: all.
    whitelist_source_range: Vec<IpNet> = Vec::new(),
        Dynamic, None, "10.0.0.0/8, 192.0.2.7";
    /// Client addresses that are denied with 403, unless an Ingress sets the annotation.
    denylist_source_range: Vec<IpNet> = Vec::new(),
        Dynamic, None, "198.51.100.0/24";
    /// Status code for requests above `limit-rps` or `limit-rpm`, from 400 to 599.
    limit_req_status_code: u16 = 503,
        Dynamic, None, "429";
    /// Status code for requests above `limit-connections`, from 400 to 599.
    limit_conn_status_code: u16 = 503,
        Dynamic, None, "429";
    /// Status code for requests above `global-rate-limit`, from 400 to 599.
    global_rate_limit_status_code: u16 = 429,
        Dynamic, None, "503";
    /// Valkey or Redis server through which replicas [share rate limits](rate-limits.md), as
    /// `redis://HOST[:PORT][/DATABASE]`, also for a cluster, or `redis+sentinel://HOST[:PORT]/PRIMARY[/DATABASE]`. `rediss`
    /// uses TLS. Further hosts follow after commas. Default: each replica counts alone.
    rate_limit_server: Option<ServerUrl> = None,
        Dynamic, None, "rediss://valkey.ingress.svc:6379/0";
    /// Secret (namespace/name) for `rate-limit-server`, with any of `password`, `username`, `ca.crt`, and a client
    /// certificate in `tls.crt` and `tls.key`.
    rate_limit_server_secret: Option<ObjectName> = None,
        Dynamic, None, "ingress/valkey";
    /// Time after which `rate-limit-server` is reported as unavailable if it does not respond. No request waits for it.
    rate_limit_server_timeout: Duration = seconds(2),
        Dynamic, Time, "5s";
    /// Maximum rate of each response in KiB per second, unless an Ingress sets the annotation. 0 means no limit.
    limit_rate: u32 = 0,
        Dynamic, Count("KiB per second"), "500";
    /// First part of a response that `limit-rate` does not limit, in KiB.
    limit_rate_after: u32 = 0,
        Dynamic, Count("KiB"), "1024";
    /// Client addresses that are always denied with 403. Annotations cannot override it.
    block_cidrs: Vec<IpNet> = Vec::new(),
        Dynamic, None, "198.51.100.0/24, 203.0.113.9";
    /// `User-Agent` values that are denied with 403. Each is compared as text, as a regular expression after `~`, or
    /// as one that ignores case after `~*`.
    block_user_agents: Vec<MapPattern> = Vec::new(),
        Dynamic, None, "curl/7.88.1, ~*bot";
    /// `Referer` values that are denied with 403, in the syntax of `block-user-agents`.
    block_referers: Vec<MapPattern> = Vec::new(),
        Dynamic, None, "~*spam\\.example";
    /// Settings that restrict access but cannot be enforced. The gateway sets this value itself. While it is not
    /// empty, all requests get **503**, except for ACME challenges.
    unenforced_restrictions: Vec<String> = Vec::new(),
        Dynamic, None, "modsecurity-snippet";
    /// Uses and forwards the `X-Forwarded-*` headers of trusted proxies.
    use_forwarded_headers: bool = false,
        Dynamic, None, "true";
    /// Uses the client address from trusted proxies even without `use-forwarded-headers`.
    enable_real_ip: bool = false,
        Dynamic, None, "true";
    /// Request header in which trusted proxies send the client address.
    forwarded_for_header: String = "X-Forwarded-For".into(),
        Dynamic, None, "CF-Connecting-IP";
    /// Appends the address of the proxy to `X-Forwarded-For` instead of replacing the header.
    compute_full_forwarded_for: bool = false,
        Dynamic, None, "true";

    // External authentication.

    /// External authentication for all routes, as in the annotation [`auth-url`](annotations.md#auth-url). An
    /// Ingress overrides it with its own `auth-url`, or disables it with `enable-global-auth: "false"`. The settings
    /// `global-auth-*` take the same values as the annotations `auth-*`.
    global_auth_url: Option<String> = None,
        Dynamic, None, "http://oauth2-proxy.auth.svc.cluster.local:4180/oauth2/auth";
    /// Method of requests to `global-auth-url`. Default: `GET`.
    global_auth_method: Option<String> = None,
        Dynamic, None, "HEAD";
    /// URL that clients without authentication are redirected to.
    global_auth_signin: Option<String> = None,
        Dynamic, None, "https://login.example.com/oauth2/start";
    /// Query parameter of `global-auth-signin` for the URL of the request. Default: `rd`.
    global_auth_signin_redirect_param: Option<String> = None,
        Dynamic, None, "redirect_to";
    /// Headers of the response of `global-auth-url` that backends get.
    global_auth_response_headers: Option<String> = None,
        Dynamic, None, "X-Auth-Request-User, X-Auth-Request-Email";
    /// Value of `X-Auth-Request-Redirect`.
    global_auth_request_redirect: Option<String> = None,
        Dynamic, None, "https://$host$request_uri";
    /// nginx configuration for requests to `global-auth-url`, as in the annotation `auth-snippet`.
    global_auth_snippet: Option<String> = None,
        Dynamic, None, "proxy_set_header X-Tenant $host;";
    /// Cache key for responses of `global-auth-url`.
    global_auth_cache_key: Option<String> = None,
        Dynamic, None, "$remote_user$http_authorization";
    /// How long responses of `global-auth-url` are cached, by status.
    global_auth_cache_duration: Option<String> = None,
        Dynamic, None, "200 202 401 5m";
    /// Sends the cookies of `global-auth-url` to clients for all response statuses.
    global_auth_always_set_cookie: bool = false,
        Dynamic, None, "true";
    /// Paths that `global-auth-url` does not protect: those of Ingress rules that start with one of these. With the
    /// controller class of ingress-nginx, neither do the annotations `auth-url` and `auth-type`. Address lists apply.
    no_auth_locations: Vec<String> = vec!["/.well-known/acme-challenge".into()],
        Dynamic, None, "/.well-known/acme-challenge, /healthz";
    /// Namespaces whose routes receive the requests of all routes for `auth-url` and `mirror-target` without a DNS
    /// lookup, such as that of a shared login service. See
    /// [reaching the service](external-authentication.md#reaching-the-service).
    subrequest_namespaces: Vec<String> = Vec::new(),
        Dynamic, None, "auth";

    // Errors.

    /// Service (namespace/name) for requests that match no route, instead of a 404. Its first port is used. It also
    /// provides the pages for `custom-http-errors`.
    default_backend_service: Option<ObjectName> = None,
        Dynamic, None, "ingress/error-pages";
    /// Status codes whose responses are replaced with a page of `default-backend-service`, unless an Ingress sets the
    /// annotation ([annotations.md](annotations.md#custom-http-errors)).
    custom_http_errors: Vec<u16> = Vec::new(),
        Dynamic, None, "404, 502, 503";
    /// Replaces only errors of the gateway with `custom-http-errors`, but no responses of backends.
    disable_proxy_intercept_errors: bool = false,
        Dynamic, None, "true";

    // Upstreams.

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
    /// Sends requests to the cluster IP of a Service instead of its endpoints, unless an Ingress sets the annotation
    /// `service-upstream`.
    service_upstream: bool = false,
        Dynamic, None, "true";
    /// Load balancing algorithm: `round_robin`, `ewma` (lowest response time) or `least_conn` (fewest open requests).
    load_balance: LoadBalance = LoadBalance::RoundRobin,
        Dynamic, None, "ewma";
    /// [Ejects](backends.md#ejection) endpoints that time out or respond with 502 to 504 while their peers succeed,
    /// unless a Service sets the annotation.
    eject_endpoints: bool = true,
        Dynamic, None, "false";
    /// Prefers the endpoints that EndpointSlices assign to the [zone](backends.md#zones) of this replica.
    enable_topology_aware_routing: bool = false,
        Dynamic, None, "true";
    /// Zone of this replica, for `enable-topology-aware-routing`. Default: the label `topology.kubernetes.io/zone` of
    /// its pod or Node.
    zone: Option<String> = None,
        Dynamic, None, "eu-west-1a";
    /// Conditions for another attempt at a different endpoint, as in nginx: `error`, `timeout` (while connecting),
    /// `http_500`, `http_502`, `http_503`, `http_504`, `http_403`, `http_404`, `http_429`, `non_idempotent` or `off`.
    /// A request is not repeated after more than 64 KiB of its body were read, unless that is buffered.
    proxy_next_upstream: Vec<NextUpstream> = vec![NextUpstream::Error, NextUpstream::Timeout],
        Dynamic, None, "error timeout http_502 http_503";
    /// Time limit for further attempts. 0 means no limit.
    proxy_next_upstream_timeout: Duration = Duration::ZERO,
        Dynamic, Time, "10s";
    /// Maximum number of attempts per request, each on a different endpoint if possible. 0 means one per endpoint.
    /// The upper limit is 16.
    proxy_next_upstream_tries: u32 = 3,
        Dynamic, Count("attempts"), "1";
    /// Also retries requests with methods that are not idempotent after an endpoint closed the connection without a
    /// response, although it may have processed them. This applies to buffered bodies, and to others of up to 64 KiB.
    retry_non_idempotent: bool = false,
        Dynamic, None, "true";
    /// Maximum number of idle HTTP/1.1 connections per worker, in addition to one for each of up to 8,192 endpoints.
    /// 0 disables reuse.
    upstream_keepalive_connections: usize = 320,
        Dynamic, Count("connections per worker"), "64";
    /// How long idle connections to endpoints are kept.
    upstream_keepalive_timeout: Duration = seconds(60),
        Dynamic, Time, "30s";
    /// Requests after which a connection to an endpoint is replaced, so that new pods behind a cluster IP get requests.
    /// Without a value, it is 10000 with the controller class of ingress-nginx, and otherwise unlimited.
    upstream_keepalive_requests: Option<u32> = None,
        Dynamic, Count("requests"), "1000";
    /// Age at which a connection to an endpoint gets no new request. Without a value, it is one hour with the controller
    /// class of ingress-nginx, and otherwise unlimited.
    upstream_keepalive_time: Option<Duration> = None,
        Dynamic, Time, "10m";
}

#[cfg(test)]
mod tests;
