//! Listeners and process.

super::generate::topic! {
    /// Addresses to listen on. `::` also accepts IPv4 connections; on systems without IPv6 it means
    /// `0.0.0.0`. `localhost` means the loopback addresses of both families.
    bind_address: Vec<IpAddr> = vec![IpAddr::V6(Ipv6Addr::UNSPECIFIED)],
        Restart("listeners are opened before workers start"), None, "192.0.2.10, 2001:db8::10";
    /// Port for plain HTTP. With 0, the system selects one.
    http_port: u16 = 8080,
        Restart("listeners are opened before workers start"), None, "80";
    /// Port for HTTPS. With 0, the system selects one.
    https_port: u16 = 8443,
        Restart("listeners are opened before workers start"), None, "443";
    /// Port for plain HTTP that only redirects to HTTPS, for a load balancer that terminates TLS
    /// and sends those requests to `http-port`. Default: none.
    redirect_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "2443";
    /// Status code of the redirects on `redirect-port`: 301, 302, 303, 307 or 308.
    redirect_port_code: u16 = 308,
        Dynamic, None, "301";
    /// Listens beside another gateway of the same user that has the same TCP ports, so that a pod
    /// with `hostNetwork` starts before its predecessor stops. See [bare metal](bare-metal.md).
    share_ports: bool = false,
        Restart("listeners are opened before workers start"), None, "true";
    /// Address of the admin port, which serves health checks, metrics, the JSON API and the status
    /// page without authentication. In a pod, and with `share-ports`, 127.0.0.1 always reaches it
    /// too.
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
    /// PEM file with the certificate of the webhook, reloaded on changes. Requires
    /// `validating-webhook-key`. Default: the gateway issues a certificate and updates the
    /// `caBundle`.
    validating_webhook_certificate: Option<PathBuf> = None,
        Restart("the webhook certificate is selected at startup"), None, "/usr/local/certificates/cert";
    /// PEM file with the private key for `validating-webhook-certificate`.
    validating_webhook_key: Option<PathBuf> = None,
        Restart("the webhook certificate is selected at startup"), None, "/usr/local/certificates/key";
    /// Metrics of requests that are omitted, with or without the prefix
    /// `nginx_ingress_controller_`. Each histogram takes about 3 KB for each route with traffic.
    exclude_socket_metrics: Vec<String> = Vec::new(),
        Dynamic + NotCompiled, None, "request_size, response_size";
    /// `on` gives the metrics of requests [the labels and values of
    /// ingress-nginx](metrics.md#as-in-ingress-nginx). Without a value, it is `on` with the
    /// controller class of ingress-nginx.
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
        Dynamic + NotCompiled, None, "false";
    /// With `nginx-metrics`, counts the requests for unknown hosts, as those of the host
    /// `_unknown`.
    metrics_per_undefined_host: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// With `nginx-metrics`, the label `status` is a class such as `2xx`.
    report_status_classes: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Answers other machines on the admin port only for `/healthz`, `/readyz` and `/metrics`,
    /// unless `admin-hosts` is set.
    admin_local_only: bool = false,
        Dynamic, None, "true";
    /// Host names that are allowed in requests to the admin port, in addition to IP addresses and
    /// `localhost`. Requests that the gateway proxied are allowed for these names only.
    admin_hosts: Vec<String> = Vec::new(),
        Dynamic, None, "portcullis-admin.ingress.svc";
    /// Expects a PROXY protocol header on every connection to the HTTP and HTTPS ports.
    use_proxy_protocol: bool = false,
        Restart("the PROXY protocol is configured when a listener opens"), None, "true";
    /// Number of worker threads. 0 means one per CPU core.
    workers: usize = 0,
        Restart("worker threads and their sockets are created at startup"), Count("threads"), "4";
    /// Folder for data that must survive a restart: OCSP responses, objects (including private
    /// keys) and, without a cluster, the data of the CA. Without it, `local-ca` and ACME use
    /// `~/.local/share/portcullis`.
    state_dir: Option<PathBuf> = None,
        Restart("the state directory is read only at startup"), None, "/var/lib/portcullis";
    /// Stores objects in `state-dir`. In a cluster they include Secrets with private keys, so that
    /// the gateway can start while the API server is unavailable. For a folder they are the last
    /// good manifests, without Secrets. Both keep a certificate with its key while [its replacement
    /// is held](certificates.md#the-gate); pods also [share it in Secrets](certificates.md#replicas).
    keep_objects: bool = true,
        Restart("sources are started with the process"), None, "false";
    /// What happens if a restart-requiring setting changes: `automatic` starts a new generation,
    /// `manual` waits for SIGHUP, and `off` waits for a restart of the whole gateway.
    restart: RestartMode = RestartMode::Automatic,
        Dynamic, None, "manual";
    /// How long a new generation may take to become ready.
    restart_timeout: Duration = seconds(60),
        Dynamic, Time, "2m";
    /// How long open connections may continue when their generation stops.
    worker_shutdown_timeout: Duration = seconds(240),
        Dynamic + NotCompiled, Time, "30s";
    /// After `SIGTERM`, serves new connections until the long requests have ended or
    /// `worker-shutdown-timeout` has passed. For host ports, which no other pod can take over
    /// meanwhile. See [bare metal](bare-metal.md).
    accept_while_draining: bool = false,
        Dynamic, None, "true";
}
