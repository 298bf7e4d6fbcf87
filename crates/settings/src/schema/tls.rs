//! TLS.

super::generate::topic! {
    /// Secret (namespace/name) with the certificate for clients whose server name has no
    /// certificate. It can also be the path of a certificate file in a folder that
    /// `certificate-folders` lists with `*`.
    default_ssl_certificate: Option<ObjectName> = None,
        Dynamic, NameOrPath, "ingress/default-tls";
    /// Allows requests for any host on connections without SNI that use the default certificate.
    default_certificate_any_host: bool = true,
        Dynamic, None, "false";
    /// Rejects TLS connections without SNI or with a name that no certificate covers.
    ssl_reject_handshake: bool = false,
        Dynamic, None, "true";
    /// Enables the annotation `ssl-passthrough`, which forwards TLS connections to backends without
    /// terminating TLS.
    enable_ssl_passthrough: bool = false,
        Dynamic, None, "true";
    /// Allowed TLS versions: `TLSv1.2`, `TLSv1.3`. A host can [allow fewer](tls-versions.md).
    ssl_protocols: Vec<TlsVersion> = vec![TlsVersion::Tls12, TlsVersion::Tls13],
        Dynamic, None, "TLSv1.3";
    /// Cipher suites in order of preference, with their OpenSSL names. A list that names no TLS 1.3
    /// suite keeps all three. Default: all supported ones.
    ssl_ciphers: Vec<String> = Vec::new(),
        Dynamic, OpenSslNames, "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256";
    /// Allowed key exchange groups. The client's order decides among them, not that of the list.
    /// Default: the post-quantum X25519MLKEM768, X25519, P-256, P-384. Also supported:
    /// SecP256r1MLKEM768, MLKEM1024.
    ssl_ecdh_curve: Vec<String> = Vec::new(),
        Dynamic, OpenSslNames, "X25519:prime256v1";
    /// Allows clients to resume sessions with tickets.
    ssl_session_tickets: bool = true,
        Dynamic, None, "false";
    /// Largest plaintext in a TLS record to a client, from 512 bytes to 16k, which is the default.
    /// Other values count as the nearest of these limits. The first 16k of a connection are in
    /// records of at most 4k. Some embedded clients have a smaller buffer.
    ssl_buffer_size: Option<u64> = None,
        Dynamic, Bytes, "4k";
    /// Secret (namespace/name) of type `portcullis.dev/session-ticket-keys` with ticket keys for
    /// all replicas. Default: each replica generates and rotates its own keys.
    ssl_session_ticket_secret: Option<ObjectName> = None,
        Restart("the watches for Secrets in settings are set up at startup"), None, "ingress/session-tickets";
    /// In a cluster, the leader creates `ssl-session-ticket-secret` with a first key if the Secret
    /// is missing. It never changes the Secret, so also run `portcullis tickets rotate` regularly.
    create_session_ticket_secret: bool = false,
        Dynamic, None, "true";
    /// How long a TLS session can be resumed.
    ssl_session_timeout: Duration = seconds(600),
        Dynamic, Time, "1h";
    /// Timeout for TLS handshakes.
    tls_handshake_timeout: Duration = seconds(10),
        Dynamic, Time, "5s";
    /// Concurrent TLS handshakes per worker. [Beyond it](limits.md#handshakes), new clients wait if
    /// memory is scarce.
    max_handshakes: usize = 512,
        Dynamic + NotCompiled, Count("handshakes per worker"), "2048";
    /// Fetches and staples OCSP responses. `false` also disables the checks with CRLs and ARI.
    enable_ocsp: bool = true,
        Dynamic, None, "false";
    /// Private, loopback or link-local networks to which requests for OCSP, CRLs and ARI are
    /// allowed.
    ocsp_allowed_cidrs: Vec<IpNet> = Vec::new(),
        Dynamic, None, "10.0.0.0/8";
    /// How long a certificate with the must-staple extension waits for its first OCSP response
    /// before it is used without one.
    ocsp_must_staple_deadline: Duration = seconds(30),
        Dynamic, Time, "10s";
    /// Timeout for OCSP requests, and for a pause in a response with a CRL or ARI.
    ocsp_timeout: Duration = seconds(5),
        Dynamic, Time, "2s";
    /// Maximum number of concurrent OCSP requests.
    ocsp_concurrency: usize = 8,
        Dynamic, Count("requests"), "32";
    /// Replacements for the OCSP responders and CRL URLs in certificates, as
    /// `http://old=http://new`.
    ocsp_responder_overrides: BTreeMap<String, HttpUrl> = BTreeMap::new(),
        Dynamic, None, "http://ocsp.example.com=http://ocsp.internal:8080";
    /// HTTP proxy for OCSP, CRLs and ARI.
    ocsp_proxy: Option<HttpUrl> = None,
        Dynamic, None, "http://proxy.internal:3128";
    /// Downloads the CRLs of served certificates to detect their [revocation](revocation.md).
    enable_crl_checks: bool = true,
        Dynamic, None, "false";
    /// Requests the renewal information (ARI) of served certificates that other ACME clients renew,
    /// to detect an announced [revocation](revocation.md) or an overdue renewal.
    enable_ari_checks: bool = true,
        Dynamic, None, "false";
    /// ACME directories for `enable-ari-checks`, as `NAME=URL`. `NAME` is a part of the common name
    /// or organization of the issuer. Let's Encrypt, Google Trust Services and ZeroSSL need no
    /// entry.
    ari_directories: BTreeMap<String, HttpUrl> = BTreeMap::new(),
        Dynamic, None, "ExampleCorp=https://ca.internal/acme/directory";
}
