//! Settings for automatic certificates.

super::generate::topic! {
    /// Issues certificates for development hosts such as `app.localhost` from a local CA. Run
    /// `portcullis trust` to install its root.
    local_ca: bool = false,
        Restart("issuers are started with the process"), None, "true";
    /// Contact address for ACME. By setting it, you accept the CA's terms of service. The gateway
    /// then orders certificates for the hosts in `tls` entries that have no `secretName`.
    acme_email: Option<String> = None,
        Restart("issuers are started with the process"), None, "ops@example.com";
    /// Directory URL of the ACME CA.
    acme_directory: String = "https://acme-v02.api.letsencrypt.org/directory".into(),
        Restart("issuers are started with the process"), None, "https://ca.internal/acme/directory";
    /// PEM file with the root certificates to trust when connecting to `acme-directory` and
    /// `ari-directories`. These roots are also accepted for OCSP responders and CRLs with an HTTPS
    /// URL. Default: public CAs and the system's CAs.
    acme_roots: Option<PathBuf> = None,
        Restart("issuers are started with the process"), None, "/etc/portcullis/acme-roots.pem";
    /// Key ID for external account binding, if the CA requires it.
    acme_eab_key_id: Option<String> = None,
        Restart("issuers are started with the process"), None, "kid-1";
    /// File with the HMAC key for `acme-eab-key-id`, in base64url.
    acme_eab_key_file: Option<PathBuf> = None,
        Restart("issuers are started with the process"), None, "/etc/portcullis/eab-key";
    /// Certificate profile to request from the CA, such as `tlsserver` or `shortlived`. Takes
    /// effect at the next renewal. Default: the CA's default profile.
    acme_profile: Option<String> = None,
        Restart("issuers are started with the process"), None, "shortlived";
    /// Key type for certificates from `acme-directory`: `ecdsa-p256`, `ecdsa-p384`, `rsa-2048`,
    /// `rsa-3072` or `rsa-4096`. Takes effect with the next order. Default: a renewal keeps its key
    /// type, and a new certificate gets `ecdsa-p384`.
    acme_key_type: Option<AcmeKeyType> = None,
        Restart("issuers are started with the process"), None, "rsa-2048";
    /// Chain to prefer if the CA offers several, identified by the issuer common name of its
    /// topmost certificate. If none matches, the gateway uses the CA's default chain. Takes effect
    /// with the next order.
    acme_preferred_chain: Option<String> = None,
        Restart("issuers are started with the process"), None, "ISRG Root X1";
    /// YAML file with ACME accounts for specific domains. See [several
    /// accounts](rules/acme.md#several-accounts).
    acme_accounts: Option<PathBuf> = None,
        Restart("issuers are started with the process"), None, "/etc/portcullis/acme-accounts.yaml";
    /// ACME challenge types to use: `http-01`, `tls-alpn-01`. If one fails, the gateway tries the
    /// next.
    acme_challenges: Vec<AcmeChallenge> = AcmeChallenge::ALL.into(),
        Restart("issuers are started with the process"), None, "tls-alpn-01";
    /// Orders a host's first certificate at its first TLS handshake instead of in advance.
    acme_on_demand: bool = false,
        Restart("issuers are started with the process"), None, "true";
    /// Orders a [spare certificate](spare-certificates.md) for each host whose publicly trusted
    /// certificate isn't renewed in time, and serves it until the renewal arrives.
    acme_spare: bool = false,
        Dynamic, None, "true";
    /// YAML file that lists DNS providers for DNS-01, and the domains and namespaces that use each
    /// one. See [wildcards](acme.md#dns-01-and-wildcards).
    acme_dns: Option<PathBuf> = None,
        Restart("issuers are started with the process"), None, "/etc/portcullis/acme-dns.yaml";
    /// The gateway's public IP addresses to order a certificate for. It's served to clients that
    /// send no server name.
    acme_addresses: Vec<IpAddr> = Vec::new(),
        Restart("issuers are started with the process"), None, "203.0.113.7, 2001:db8::7";
    /// Service that approves certificates for server names you haven't configured. See [customer
    /// domains](customer-domains.md).
    acme_ask_url: Option<HttpUrl> = None,
        Restart("issuers are started with the process"), None, "http://accounts.shop.svc/tls/ask";
    /// Maximum number of domains that `acme-ask-url` can approve.
    acme_ask_limit: usize = 5000,
        Restart("issuers are started with the process"), None, "200";
    /// Maximum number of domains that `acme-ask-url` can approve per hour.
    acme_ask_rate: usize = 50,
        Restart("issuers are started with the process"), None, "500";
    /// Secret (namespace/name) in which replicas share ACME accounts and certificates. Required for
    /// ACME with the Kubernetes source.
    acme_secret: Option<ObjectName> = None,
        Restart("issuers are started with the process"), None, "portcullis/portcullis-acme";
}
