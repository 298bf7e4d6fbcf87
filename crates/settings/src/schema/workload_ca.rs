//! Settings for the workload CA.

super::generate::topic! {
    /// Runs the workload CA on its own threads.
    ca: bool = false,
        Restart("the CA is started with the process"), None, "true";
    /// Address of the CA's CSR service.
    ca_bind_address: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST),
        Restart("listeners are opened before workers start"), None, "10.0.0.5";
    /// Port for the CA's CSR service. 0 picks a free port.
    ca_port: u16 = 8060,
        Restart("listeners are opened before workers start"), None, "15012";
    /// Port of the CA's SPIFFE bundle endpoint on `ca-bind-address`. Default: disabled.
    ca_bundle_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "8061";
    /// Namespace where the CA stores its Secrets.
    ca_storage_namespace: String = "istio-system".into(),
        Restart("the CA is started with the process"), None, "mesh";
    /// SPIFFE trust domain of issued certificates.
    ca_trust_domain: String = "cluster.local".into(),
        Restart("the CA is started with the process"), None, "mesh.example";
    /// Folder with the certificate and key of your own CA. Default: the `cacerts` Secret, otherwise
    /// a self-signed root certificate.
    ca_dir: Option<PathBuf> = None,
        Restart("the CA is started with the process"), None, "/etc/cacerts";
    /// Copies the key in `ca-dir` into a Secret, so that the CA still signs after a restart if the
    /// files have become unusable.
    ca_key_copy: bool = false,
        Restart("the CA is started with the process"), None, "true";
    /// SHA-256 fingerprint of a published root that the CA should abandon so that it can [start
    /// over](ca-trust.md#starting-over).
    ca_replace_root: Option<String> = None,
        Restart("the CA is started with the process"), None, "5f1d4c0a9b7e36d28c4f90ab13e7d6524b8a0c9fe2d7153a6c48b0f9e1d3a725";
    /// Issues a Secret with a certificate for every ServiceAccount.
    ca_accounts: bool = true,
        Restart("the CA is started with the process"), None, "false";
    /// Issues ServiceAccount Secrets even in namespaces without the `ca.istio.io/env` and
    /// `ca.istio.io/override` labels.
    ca_enable_namespaces_by_default: bool = true,
        Restart("the CA is started with the process"), None, "false";
    /// Extra DNS names for the certificates in ServiceAccount Secrets, written as
    /// `account.namespace:name`.
    ca_custom_dns_names: Vec<String> = Vec::new(),
        Restart("the CA is started with the process"), None, "web.shop:web.shop.svc";
    /// Removes inherited DNS names, such as Citadel's, from the certificates in Secrets.
    ca_prune_dns_names: bool = false,
        Restart("the CA is started with the process"), None, "true";
    /// Signs the PodCertificateRequests for this signer name, and publishes its ClusterTrustBundle.
    /// Requires Kubernetes 1.37.
    ca_pod_certificate_signer: Option<String> = None,
        Restart("the CA is started with the process"), None, "portcullis.dev/workload";
    /// Issues TLS Secrets for Ingresses that have the `issue-certificate` annotation.
    ca_ingress_certificates: bool = true,
        Restart("the CA is started with the process"), None, "false";
    /// DNS names and IP addresses to put in the CSR service's certificate.
    ca_host_identities: Vec<String> =
            vec!["istio-ca".into(), "istio-citadel".into(), "localhost".into(), "127.0.0.1".into()],
        Restart("the CA is started with the process"), None, "portcullis.ingress.svc";
    /// Trusted token issuers and their keys, written as `issuer=file` or `issuer=https://…`.
    ca_jwt_issuers: BTreeMap<String, String> = BTreeMap::new(),
        Restart("the CA is started with the process"), None, "https://issuer.example=/etc/jwks.json";
    /// PEM file with the root certificates to trust for HTTPS URLs in `ca-jwt-issuers`. Default:
    /// public CAs and the system's CAs.
    ca_jwks_roots: Option<PathBuf> = None,
        Restart("the CA is started with the process"), None, "/etc/issuer-roots.pem";
    /// Accepted token audiences.
    ca_token_audiences: Vec<String> = vec!["istio-ca".into()],
        Restart("the CA is started with the process"), None, "istio-ca, mesh";
    /// Cluster ID to expect in requests to the CA. Requests without an ID are also accepted.
    ca_cluster_id: String = "Kubernetes".into(),
        Restart("the CA is started with the process"), None, "east";
    /// ServiceAccounts (namespace/name) that can request certificates for the workloads on their
    /// node.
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
    /// ServiceAccount (namespace/name) whose identity the gateway presents to backends with
    /// `backend-mtls`.
    ca_gateway_account: Option<ObjectName> = None,
        Restart("the CA is started with the process"), None, "ingress/portcullis";
}
