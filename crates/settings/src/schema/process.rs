//! Settings for listeners and the process.

super::generate::topic! {
    /// Addresses to listen on. `::` also accepts IPv4 connections, and falls back to `0.0.0.0` on
    /// systems without IPv6. `localhost` means both the IPv4 and IPv6 loopback addresses.
    bind_address: Vec<IpAddr> = vec![IpAddr::V6(Ipv6Addr::UNSPECIFIED)],
        Restart("listeners are opened before workers start"), None, "192.0.2.10, 2001:db8::10";
    /// Port for plain HTTP. 0 picks a free port.
    http_port: u16 = 8080,
        Restart("listeners are opened before workers start"), None, "80";
    /// Port for HTTPS. 0 picks a free port.
    https_port: u16 = 8443,
        Restart("listeners are opened before workers start"), None, "443";
    /// Plain HTTP port that only redirects to HTTPS. Use it behind a load balancer that terminates
    /// TLS and sends the decrypted requests to `http-port`. Default: none.
    redirect_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "2443";
    /// Status code for redirects on `redirect-port`: 301, 302, 303, 307 or 308.
    redirect_port_code: u16 = 308,
        Dynamic, None, "301";
    /// Shares the TCP ports with another gateway that runs as the same user, so that a
    /// `hostNetwork` pod can start before the old one stops. See [bare metal](bare-metal.md).
    share_ports: bool = false,
        Restart("listeners are opened before workers start"), None, "true";
    /// Address for the admin port, which serves health checks, metrics, the JSON API and the status
    /// page without authentication. In a pod, or with `share-ports`, you can always reach it at
    /// 127.0.0.1 too.
    admin_bind_address: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST),
        Restart("listeners are opened before workers start"), None, "0.0.0.0";
    /// Admin port. 0 picks a free port.
    admin_port: u16 = 10254,
        Restart("listeners are opened before workers start"), None, "9090";
    /// Address and port of the validating admission webhook, such as `:9443`. Default: no webhook.
    validating_webhook: Option<SocketAddr> = None,
        Restart("listeners are opened before workers start"), None, "0.0.0.0:9443";
    /// Name of the webhook's ValidatingWebhookConfiguration. The gateway keeps its `caBundle` up to
    /// date.
    validating_webhook_configuration: String = "portcullis".into(),
        Dynamic, None, "edge-admission";
    /// PEM file with the webhook's certificate, reloaded when it changes. Requires
    /// `validating-webhook-key`. Default: the gateway issues its own certificate and updates the
    /// `caBundle`.
    validating_webhook_certificate: Option<PathBuf> = None,
        Restart("the webhook certificate is selected at startup"), None, "/usr/local/certificates/cert";
    /// PEM file with the private key for `validating-webhook-certificate`.
    validating_webhook_key: Option<PathBuf> = None,
        Restart("the webhook certificate is selected at startup"), None, "/usr/local/certificates/key";
    /// Request metrics to omit, named with or without the `nginx_ingress_controller_` prefix. Each
    /// histogram takes about 3 KB per route with traffic.
    exclude_socket_metrics: Vec<String> = Vec::new(),
        Dynamic + NotCompiled, None, "request_size, response_size";
    /// `on` gives request metrics [the same labels and values as in
    /// ingress-nginx](metrics.md#as-in-ingress-nginx). Default: `on` with `ingress-nginx-behavior`.
    nginx_metrics: Option<OnOff> = None,
        Restart("the series of a route keep their buckets"), None, "off";
    /// With `nginx-metrics`, the bucket upper bounds for duration histograms, in seconds. Only the
    /// 32 smallest are used.
    time_buckets: Vec<Bound> = Bound::all([0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0]),
        Restart("the series of a route keep their buckets"), None, "0.1, 1, 60";
    /// Like `time-buckets`, but for `request_size` and `response_size`, in bytes.
    length_buckets: Vec<Bound> = Bound::all((1..=10).map(|step| f64::from(10 * step))),
        Restart("the series of a route keep their buckets"), None, "1000, 100000";
    /// Like `length-buckets`, but for `bytes_sent`.
    size_buckets: Vec<Bound> = Bound::all((1..=7).map(|power| 10_f64.powi(power))),
        Restart("the series of a route keep their buckets"), None, "1000, 100000";
    /// With `nginx-metrics`, `false` leaves the `host` label empty.
    metrics_per_host: bool = true,
        Dynamic + NotCompiled, None, "false";
    /// With `nginx-metrics`, counts requests for unknown hosts under the host `_unknown`.
    metrics_per_undefined_host: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// With `nginx-metrics`, reports a class such as `2xx` in the `status` label.
    report_status_classes: bool = false,
        Dynamic + NotCompiled, None, "true";
    /// Limits other machines to `/healthz`, `/readyz` and `/metrics` on the admin port, unless
    /// `admin-hosts` is set.
    admin_local_only: bool = false,
        Dynamic, None, "true";
    /// Hostnames to accept in requests to the admin port, in addition to IP addresses and
    /// `localhost`. Requests proxied by the gateway itself must use one of these names.
    admin_hosts: Vec<String> = Vec::new(),
        Dynamic, None, "portcullis-admin.ingress.svc";
    /// Expects a PROXY protocol header on every connection to the HTTP and HTTPS ports.
    use_proxy_protocol: bool = false,
        Restart("the PROXY protocol is configured when a listener opens"), None, "true";
    /// Number of worker threads. 0 means one per CPU core, as far as the [open file
    /// limit](limits.md#open-files) allows.
    workers: usize = 0,
        Restart("worker threads and their sockets are created at startup"), Count("threads"), "4";
    /// Folder for data that must survive a restart: OCSP responses, objects (including private
    /// keys) and, outside a cluster, the CA's data. If it isn't set, `local-ca` and ACME use
    /// `~/.local/share/portcullis`.
    state_dir: Option<PathBuf> = None,
        Restart("the state directory is read only at startup"), None, "/var/lib/portcullis";
    /// Stores objects in `state-dir`. In a cluster, this includes Secrets with private keys, so
    /// that the gateway can start while the API server is unavailable. For a folder, it stores the
    /// last good manifests, without Secrets. In both cases, a certificate and its key are stored
    /// while [the replacement is held](certificates.md#the-gate), and pods also [share them through
    /// Secrets](certificates.md#replicas).
    keep_objects: bool = true,
        Restart("sources are started with the process"), None, "false";
    /// What happens when a setting that requires a restart changes: `automatic` starts a new
    /// generation, `manual` waits for SIGHUP, and `off` waits until you restart the whole gateway.
    restart: RestartMode = RestartMode::Automatic,
        Dynamic, None, "manual";
    /// How long a new generation may take to become ready.
    restart_timeout: Duration = seconds(60),
        Dynamic, Time, "2m";
    /// How long open connections have to finish when their generation stops.
    worker_shutdown_timeout: Duration = seconds(240),
        Dynamic + NotCompiled, Time, "30s";
    /// Keeps accepting new connections after `SIGTERM`, until long-running requests finish or
    /// `worker-shutdown-timeout` expires. Use it with host ports, which no other pod can take over
    /// in the meantime. See [bare metal](bare-metal.md).
    accept_while_draining: bool = false,
        Dynamic, None, "true";
}
