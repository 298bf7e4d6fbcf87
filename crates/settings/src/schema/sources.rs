//! Sources.

super::generate::topic! {
    /// Source of Ingresses, Services and Secrets.
    source: Source = Source::Directory,
        Restart("sources are started with the process"), None, "kubernetes";
    /// Folders with manifests and PEM files, for the directory source.
    manifests: Vec<PathBuf> = Vec::new(),
        Restart("sources are started with the process"), None, "/etc/portcullis/manifests";
    /// Folders with certificate files for the Kubernetes source, each with the namespaces that may
    /// use it: `FOLDER=NAMESPACE+NAMESPACE`, or `FOLDER=*` for all. See
    /// [certificate folders](certificate-folders.md).
    certificate_folders: Vec<CertificateFolder> = Vec::new(),
        Restart("sources are started with the process"), None, "/certs/shop=shop+blog";
    /// Kubeconfig file. Default: the Service Account of the pod, otherwise `~/.kube/config`.
    /// Changed credentials are reloaded.
    kubeconfig: Option<PathBuf> = None,
        Restart("sources are started with the process"), None, "/etc/portcullis/kubeconfig";
    /// Watches only this namespace. Default: all.
    watch_namespace: Option<String> = None,
        Restart("the watch scope is fixed when a source starts"), None, "shop";
    /// Watches only namespaces that match this label selector. Default: all.
    watch_namespace_selector: Option<String> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress=public";
    /// With `granted`, the gateway needs no cluster-wide right on Secrets, and reads only those
    /// that their namespace grants. See [Secrets by grant](secret-grants.md).
    secret_access: SecretAccess = SecretAccess::All,
        Restart("the watch scope is fixed when a source starts"), None, "granted";
    /// ConfigMap (namespace/name) with settings, for the Kubernetes source. Flags, environment and
    /// settings file take precedence.
    configmap: Option<ObjectName> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress/portcullis";
    /// ConfigMap (namespace/name) with TCP services, see [TCP and UDP](layer4.md).
    tcp_services_configmap: Option<ObjectName> = None,
        Restart("the watch scope is fixed when a source starts"), None, "ingress/tcp-services";
    /// ConfigMap (namespace/name) with UDP services, see [TCP and UDP](layer4.md).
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
    /// Helm release (namespace/name) that is recorded as the owner of `helm-gateway-classes`. The
    /// chart sets it.
    helm_release: Option<ObjectName> = None,
        Dynamic, None, "portcullis/portcullis";
    /// GatewayClasses that `helm-release` would create. If one has this gateway's controller and no
    /// owner, the leader records that release, so that `helm upgrade` accepts the class.
    helm_gateway_classes: Vec<String> = Vec::new(),
        Dynamic, None, "portcullis";
    /// Addresses of Gateways: `shared` with Ingresses, `service` for a LoadBalancer Service per
    /// Gateway, or addresses and networks of this machine, from which each Gateway gets one. With
    /// `none`, no Gateway is served. See [Gateway API](rules/gateway-api.md#addresses).
    gateway_addresses: GatewayAddresses = GatewayAddresses::Shared,
        Dynamic, None, "192.0.2.0/28";
    /// Ports that listeners on the shared addresses can have besides 80 and 443, as
    /// `PORT[:LOCAL_PORT][/udp]`.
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
    /// Allows `auth-secret`, `auth-tls-secret`, `proxy-ssl-secret`, `auth-proxy-set-headers` and
    /// `custom-headers` of an Ingress to name an object of another namespace as `NAMESPACE/NAME`.
    /// **The author of any Ingress can then use every Secret and read every ConfigMap that the
    /// gateway can read.** Routes of the Gateway API are not affected.
    allow_cross_namespace_resources: bool = false,
        Restart("annotations are parsed when an object is loaded"), None, "true";
    /// Allows `jwt-issuer: cluster`, with which a route accepts [ServiceAccount
    /// tokens](tokens.md#serviceaccount-tokens) of this cluster.
    accept_service_account_tokens: bool = false,
        Restart("sources are started with the process"), None, "true";
    /// Allows Services of type ExternalName as backends.
    allow_external_name: bool = true,
        Dynamic, None, "false";
    /// Allows other namespaces to add paths to a host, which belongs to the namespace of its oldest
    /// Ingress or route. With `false`, their rules for that host are not served. See
    /// [shared-hosts.md](shared-hosts.md).
    allow_shared_hosts: bool = true,
        Dynamic, None, "false";
    /// Allows the annotations `server-snippet`, `configuration-snippet` and `auth-snippet`. With
    /// `false`, no such snippet runs, and the paths of an object that has one get 503. Snippets of
    /// the settings are not affected.
    allow_snippet_annotations: bool = true,
        Dynamic, None, "false";
    /// Texts that no annotation of an Ingress may contain, separated by commas. See
    /// [limits on authors](shared-hosts.md#limits-on-authors).
    annotation_value_word_blocklist: Option<String> = None,
        Restart("annotations are parsed when an object is loaded"), None, "proxy_pass,_by_lua";
    /// The highest risk that the annotations of an Ingress may have. Without a value, all are
    /// allowed.
    annotations_risk_level: Option<Risk> = None,
        Restart("annotations are parsed when an object is loaded"), None, "High";
    /// The response headers that `custom-headers` may set. Default: all.
    global_allowed_response_headers: Vec<String> = Vec::new(),
        Dynamic, None, "Cache-Control, X-Frame-Options";
    /// Serves no rule without a host, and no Ingress with `spec.defaultBackend`.
    disable_catch_all: bool = false,
        Restart("Ingresses are translated when they are loaded"), None, "true";
    /// Closes what a [guard that nothing enforces](unenforced-guards.md) was meant to protect, such
    /// as the target of another implementation's policy: requests get 503. With `false`, they are
    /// served without the guard, with a warning.
    strict_guards: bool = false,
        Dynamic, None, "true";
    /// How long the certificate of a deleted Secret stays in use, so that a Secret can be
    /// re-created without interruption.
    secret_grace_period: Duration = seconds(60),
        Dynamic, Time, "5m";
    /// Also [holds](certificates.md#the-gate) renewals that are otherwise served with a warning:
    /// those with another private root, another key type or no issuer, and those that may lack an
    /// intermediate.
    strict_renewals: bool = false,
        Dynamic, None, "true";
    /// [Holds](certificates.md#the-gate) a renewal that would replace a publicly trusted certificate
    /// with a private or self-signed one. With `false`, it is served with a warning.
    keep_public_trust: bool = true,
        Dynamic, None, "false";
    /// Serial numbers of certificates that are served although [the gate](certificates.md#the-gate)
    /// would hold or report them. For a Secret, the annotation `portcullis.dev/accept-certificate`
    /// does the same.
    accept_certificates: Vec<Serial> = Vec::new(),
        Dynamic, None, "04a1f3c2";
    /// CAs whose certificates [the gate](certificates.md#accept-an-issuer) does not hold or report
    /// for their issuer. `KEY` applies to files, issued certificates and the default certificate,
    /// and `NAMESPACE/KEY` to the Secrets of one namespace. For one Secret, the
    /// `portcullis.dev/accept-issuer` annotation does the same.
    accept_issuers: Vec<AcceptedIssuer> = Vec::new(),
        Dynamic, None, "shop/5d41402abc4b2a76b9719d911017c5925d41402abc4b2a76b9719d911017c592";
    /// Downloads missing intermediate certificates from the issuer's URL in the certificate, under
    /// the address rules of OCSP.
    enable_ssl_chain_completion: bool = false,
        Restart("downloads are started with the process"), None, "true";
}
