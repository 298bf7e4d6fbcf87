//! The mesh.

super::generate::topic! {
    /// Port that requires client certificates of the mesh. With 0, the system selects one. Default:
    /// none.
    mesh_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "15443";
    /// Port for HBONE tunnels from ambient node proxies, usually 15008. With 0, the system selects
    /// one. Default: none.
    hbone_port: Option<u16> = None,
        Restart("listeners are opened before workers start"), None, "15008";
    /// Certificate of the gateway in the mesh: a Secret (namespace/name), a folder, or a file with
    /// key and chain.
    hbone_certificate: Option<KeyPairLocation> = None,
        Dynamic, None, "ingress/portcullis-mesh";
    /// Certificate with which clients of the public ports reach pods of the mesh: a Secret
    /// (namespace/name), a folder, or a file with key and chain. Policies see its identity on mTLS
    /// connections, so `STRICT` allows them. It must not have the identity of a waypoint. See [the
    /// edge identity](rules/mesh.md#the-edge-identity).
    mesh_edge_certificate: Option<KeyPairLocation> = None,
        Dynamic, None, "ingress/istio.portcullis-edge";
    /// Controller name of the GatewayClasses whose Gateways are waypoints on the HBONE port.
    waypoint_controller: String = "portcullis.dev/waypoint-controller".into(),
        Dynamic, None, "example.com/waypoints";
    /// Service (namespace/name) whose port 15008 leads to the HBONE port. Its ClusterIPs are
    /// written to the status of waypoints.
    waypoint_service: Option<ObjectName> = None,
        Dynamic, None, "ingress/portcullis-mesh";
    /// Requires client certificates for HBONE tunnels. Without a certificate, a tunnel has no
    /// identity.
    hbone_client_certificate: bool = true,
        Dynamic, None, "false";
    /// How long an HBONE tunnel can be idle.
    hbone_idle_timeout: Duration = seconds(3600),
        Dynamic, Time, "10m";
    /// Root certificates (`root-cert.pem`) and revocation lists (`ca-crl.pem`) of the mesh: a
    /// ConfigMap (namespace/name), `secret:` with a Secret (namespace/name), or an absolute path.
    mesh_trust_bundle: TrustLocation = TrustLocation::ConfigMap(ObjectName::new("istio-system", "istio-ca-root-cert")),
        Dynamic, None, "secret:mesh/roots";
    /// Closes the tunnels and streams of a mesh client when its certificate expires. Default: they
    /// stay open, and only new ones need a valid certificate.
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
    /// ConfigMap (namespace/name) in which `ca serve --xds` reports what each ztunnel has
    /// acknowledged. The status of policies then counts the nodes.
    xds_report: Option<ObjectName> = None,
        Dynamic, None, "istio-system/portcullis-xds";
    /// Handling of the header `x-forwarded-client-cert`: `sanitize-set` replaces it with the client
    /// certificate.
    forward_client_cert: ForwardClientCert = ForwardClientCert::SanitizeSet,
        Dynamic + NotCompiled, None, "sanitize";
    /// Networks from which `x-forwarded-client-cert` can be forwarded.
    forward_client_cert_cidr: Vec<IpNet> = Vec::new(),
        Dynamic + NotCompiled, None, "10.0.0.0/8";
}
