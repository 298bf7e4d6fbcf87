//! Causes of TLS failures with a backend, other than certificate verification.

macro_rules! faults {
    ($($name:ident: $description:literal, $repair:literal;)+) => {
        /// The cause of a failed handshake with a backend, with advice for the operator.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
        #[error("{}", self.description())]
        pub enum TlsFault {
            $($name,)+
        }

        impl TlsFault {
            pub const ALL: [Self; [$($description),+].len()] = [$(Self::$name),+];

            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$name => $description,)+
                }
            }

            pub fn repair(self) -> &'static str {
                match self {
                    $(Self::$name => $repair,)+
                }
            }
        }
    };
}

faults! {
    NotTls: "The backend does not speak TLS on this port.",
        "Set backend-protocol to HTTP or GRPC, or use its TLS port; for a site, start the target with \
         http://.";
    Version: "The backend has no TLS version in common with the gateway.",
        "Enable TLS 1.2 or 1.3 in the backend, and check proxy-ssl-protocols.";
    NothingInCommon: "The backend accepts none of the offered cipher suites or groups, or requires a server name.",
        "Enable an ECDHE suite with AES-GCM or ChaCha20 in the backend, with the group X25519, P-256 or P-384: there is \
         no CBC, DHE or RSA key exchange. A key for P-521 requires TLS 1.3. Also check proxy-ssl-ciphers and \
         proxy-ssl-server-name.";
    ServerName: "The backend has no certificate for the server name.",
        "Set proxy-ssl-name and proxy-ssl-server-name, or the hostname of the BackendTLSPolicy.";
    CertificateRequired: "The backend requires a client certificate.",
        "Provide one that it accepts with proxy-ssl-secret, or with clientCertificateRef of the Gateway.";
    CertificateRejected: "The backend rejects the client certificate of the gateway.",
        "Check its dates, its chain and its usage clientAuth, and that the backend trusts its CA.";
    Renegotiation: "The backend requests a TLS renegotiation, which the gateway refuses.",
        "Let it request client certificates in the first handshake: SSLVerifyClient for the whole host in Apache, \
         clientcertnegotiation=enable in IIS.";
    Closed: "The backend closes the connection during the TLS handshake.",
        "Check that this port speaks TLS 1.2 or 1.3 with an ECDHE suite and AES-GCM, and whether it needs \
         proxy-ssl-server-name.";
    SslRequestRefused: "The backend does not accept the SSLRequest of PostgreSQL.",
        "Set ssl = on in PostgreSQL, or use a listener that terminates TLS, without a BackendTLSPolicy.";
    Other: "The TLS handshake with the backend fails.",
        "Enable TLS 1.3 in the backend, which a key for RSA-PSS requires. Otherwise read the log of the backend.";
}
