//! Settings for sources, classes, annotations and certificate checks.

super::generate::topic! {
    /// Where to read Ingresses, Services and Secrets from.
    source: SourceKind = SourceKind::Directory,
        Restart("sources are started with the process"), None, "kubernetes";
    /// Folders with manifests and PEM files, for the directory source.
    manifests: Vec<PathBuf> = Vec::new(),
        Restart("sources are started with the process"), None, "/etc/portcullis/manifests";
    /// Folders with certificate files, for the Kubernetes source. Each entry lists the namespaces
    /// that may use the folder: `FOLDER=NAMESPACE+NAMESPACE`, or `FOLDER=*` for all. See
    /// [certificate folders](certificate-folders.md).
    certificate_folders: Vec<CertificateFolder> = Vec::new(),
        Restart("sources are started with the process"), None, "/certs/shop=shop+blog";
    /// Kubeconfig file. Credentials are reloaded when they change. Default: the pod's
    /// ServiceAccount, otherwise `~/.kube/config`.
    kubeconfig: Option<PathBuf> = None,
        Restart("sources are started with the process"), None, "/etc/portcullis/kubeconfig";
    /// Watches only this namespace. Default: all.
    watch_namespace: Option<String> = None,
        Restart("the watch scope is fixed when a source starts"), None, "shop";
    /// Watches only namespaces that match this label selector. Default: all.
    watch_namespace_selector: Option<String> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress=public";
    /// With `granted`, the gateway doesn't need cluster-wide access to Secrets, and reads only the
    /// ones that each namespace grants it. See [Secrets by grant](secret-grants.md).
    secret_access: SecretAccess = SecretAccess::All,
        Restart("the watch scope is fixed when a source starts"), None, "granted";
    /// ConfigMap (namespace/name) with settings, for the Kubernetes source. Flags, environment
    /// variables and the settings file take precedence.
    configmap: Option<ObjectName> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress/portcullis";
    /// ConfigMap (namespace/name) that lists TCP services. See [TCP and UDP](layer4.md).
    tcp_services_configmap: Option<ObjectName> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress/tcp-services";
    /// ConfigMap (namespace/name) that lists UDP services. See [TCP and UDP](layer4.md).
    udp_services_configmap: Option<ObjectName> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress/udp-services";
    /// IngressClass whose Ingresses are served.
    ingress_class: String = "portcullis".into(),
        Restart("the watch scope is fixed when a source starts"), None, "nginx";
    /// Controller name in this gateway's IngressClass.
    controller_class: String = "portcullis.dev/ingress-controller".into(),
        Restart("the watch scope is fixed when a source starts"), None, "k8s.io/ingress-nginx";
    /// Makes Ingresses [behave as in
    /// ingress-nginx](nginx-behavior.md#the-behavior-of-ingress-nginx), including
    /// which paths their guards cover. Default: `true` if `controller-class` is
    /// `k8s.io/ingress-nginx`, or if the gateway is started as `/nginx-ingress-controller`.
    ingress_nginx_behavior: Option<bool> = None,
        Restart("Ingresses are translated when they are loaded"), None, "true";
    /// Controller name of the GatewayClasses whose Gateways are served.
    gateway_controller: String = "portcullis.dev/gateway-controller".into(),
        Dynamic, None, "example.com/gateways";
    /// Helm release (namespace/name) to record as the owner of `helm-gateway-classes`. The chart
    /// sets this for you.
    helm_release: Option<ObjectName> = None,
        Dynamic, None, "portcullis/portcullis";
    /// GatewayClasses that `helm-release` would create. If one of them names this gateway's
    /// controller and has no owner, the leader marks the release as its owner so that
    /// `helm upgrade` accepts it.
    helm_gateway_classes: Vec<String> = Vec::new(),
        Dynamic, None, "portcullis";
    /// How Gateways get their addresses. `shared` uses the same addresses as Ingresses, and
    /// `service` uses one LoadBalancer Service per Gateway. You can also list addresses and
    /// networks on this machine, and each Gateway gets one address from them. With `none`, no
    /// Gateways are served. See [Gateway API](rules/gateway-api.md#addresses).
    gateway_addresses: GatewayAddresses = GatewayAddresses::Shared,
        Dynamic, None, "192.0.2.0/28";
    /// Ports other than 80 and 443 that listeners can use on the shared addresses, written as
    /// `PORT[:LOCAL_PORT][/udp]`.
    gateway_ports: Vec<PortMapping> = Vec::new(),
        Dynamic, None, "5432, 53:5353/udp";
    /// Accepts the IngressClass in `ingress-class` regardless of its controller name.
    ingress_class_by_name: bool = false,
        Dynamic, None, "true";
    /// Serves Ingresses that have no class, even if this gateway's IngressClass isn't the default.
    watch_ingress_without_class: bool = false,
        Dynamic, None, "true";
    /// Namespace that PEM files belong to, for the directory source.
    pem_namespace: String = "default".into(),
        Restart("sources are started with the process"), None, "web";
    /// Prefix for ingress-nginx annotations. The `portcullis.dev` prefix always works too.
    annotations_prefix: String = "nginx.ingress.kubernetes.io".into(),
        Restart("annotations are parsed when an object is loaded"), None, "ingress.example.com";
    /// Lets an Ingress refer to an object in another namespace, as `NAMESPACE/NAME`, in
    /// `auth-secret`, `auth-tls-secret`, `proxy-ssl-secret`, `auth-proxy-set-headers` and
    /// `custom-headers`. **Anyone who can write an Ingress can then use every Secret and read every
    /// ConfigMap that the gateway can read.** Gateway API routes aren't affected.
    allow_cross_namespace_resources: bool = false,
        Restart("annotations are parsed when an object is loaded"), None, "true";
    /// Allows `jwt-issuer: cluster`, which lets a route accept this cluster's [ServiceAccount
    /// tokens](tokens.md#serviceaccount-tokens).
    accept_service_account_tokens: bool = false,
        Restart("sources are started with the process"), None, "true";
    /// Allows ExternalName Services as backends.
    allow_external_name: bool = true,
        Dynamic, None, "false";
    /// Lets other namespaces add paths to a host. A host belongs to the namespace with its oldest
    /// Ingress or route. If `false`, other namespaces' rules for that host aren't served. See
    /// [shared hosts](shared-hosts.md).
    allow_shared_hosts: bool = true,
        Dynamic, None, "false";
    /// Allows the `server-snippet`, `configuration-snippet` and `auth-snippet` annotations. If
    /// `false`, these snippets don't run, and the paths of any object that has one return 503.
    /// Snippets in the settings aren't affected.
    allow_snippet_annotations: bool = true,
        Dynamic, None, "false";
    /// Comma-separated strings that must not appear in any Ingress annotation. See [limits on
    /// authors](shared-hosts.md#limits-on-authors).
    annotation_value_word_blocklist: Option<String> = None,
        Restart("annotations are parsed when an object is loaded"), None, "proxy_pass,_by_lua";
    /// Highest risk level allowed for Ingress annotations. Default: all levels are allowed.
    annotations_risk_level: Option<Risk> = None,
        Restart("annotations are parsed when an object is loaded"), None, "High";
    /// Response headers that `custom-headers` is allowed to set. Default: all.
    global_allowed_response_headers: Vec<String> = Vec::new(),
        Dynamic, None, "Cache-Control, X-Frame-Options";
    /// Stops serving rules without a host and Ingresses with `spec.defaultBackend`.
    disable_catch_all: bool = false,
        Restart("Ingresses are translated when they are loaded"), None, "true";
    /// Fails closed (503) wherever an [unenforced guard](unenforced-guards.md) was meant to apply,
    /// such as on the target of another implementation's policy. If `false`, requests are served
    /// without the guard, and you get a warning. Default: `true`, except for other controllers'
    /// annotations with `ingress-nginx-behavior`.
    strict_guards: Option<bool> = None,
        Dynamic, None, "false";
    /// How long a certificate stays in use after its Secret is deleted, so that you can re-create
    /// the Secret without downtime.
    secret_grace_period: Duration = seconds(60),
        Dynamic, Time, "5m";
    /// Also [holds](certificates.md#the-gate) renewals that would otherwise be served with a
    /// warning: ones that have a different private root, a different key type or no issuer, or that
    /// may be missing an intermediate.
    strict_renewals: bool = false,
        Dynamic, None, "true";
    /// [Holds](certificates.md#the-gate) a renewal that would replace a publicly trusted
    /// certificate with a private or self-signed one. If `false`, the renewal is served with a
    /// warning.
    keep_public_trust: bool = true,
        Dynamic, None, "false";
    /// Serial numbers of certificates to serve even though [the gate](certificates.md#the-gate)
    /// would hold or report them. On a Secret, the `portcullis.dev/accept-certificate` annotation
    /// does the same.
    accept_certificates: Vec<Serial> = Vec::new(),
        Dynamic, None, "04a1f3c2";
    /// Serial numbers of certificates that your clients reject. The gateway
    /// [serves the previous certificate again](undo.md). On a Secret, the
    /// `portcullis.dev/reject-certificate` annotation does the same.
    reject_certificates: Vec<Serial> = Vec::new(),
        Dynamic, None, "04a1f3c2";
    /// CAs that [the gate](certificates.md#accept-an-issuer) accepts, so that it doesn't hold or
    /// report a certificate because of its issuer. `KEY` applies to files, issued certificates and
    /// the default certificate. `NAMESPACE/KEY` applies to the Secrets in one namespace. On a
    /// single Secret, the `portcullis.dev/accept-issuer` annotation does the same.
    accept_issuers: Vec<AcceptedIssuer> = Vec::new(),
        Dynamic, None, "shop/5d41402abc4b2a76b9719d911017c5925d41402abc4b2a76b9719d911017c592";
    /// Downloads missing intermediate certificates from the issuer URL in the certificate. The same
    /// address restrictions apply as for OCSP.
    enable_ssl_chain_completion: bool = false,
        Restart("downloads are started with the process"), None, "true";
}
