//! The reasons of diagnostics, each with its meaning and the next step. `docs/diagnostics.md` is
//! generated from them.

#[cfg(test)]
mod page;

use std::cmp::Ordering;
use std::fmt;

use serde::{Serialize, Serializer};

macro_rules! topics {
    ($($heading:literal { $($reason:ident: $meaning:literal, $step:literal;)+ })+) => {
        /// The word by which scripts recognize a problem. Its spelling is part of the interface.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Reason {
            $($($reason,)+)+
        }

        impl Reason {
            pub const fn as_str(self) -> &'static str {
                match self {
                    $($(Self::$reason => stringify!($reason),)+)+
                }
            }
        }

        #[cfg(test)]
        const TOPICS: &[(&str, &[(Reason, &str, &str)])] = &[$(($heading, &[$((Reason::$reason, $meaning, $step)),+])),+];
    };
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// Alphabetical, as in all output.
impl Ord for Reason {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl PartialOrd for Reason {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

topics! {
    "Files and folders" {
        Duplicate: "Two documents define the same object; the first one is used.", "Rename or remove one.";
        DuplicateKey: "A YAML mapping has a key twice, often because `---` is missing.",
            "Separate the objects, or remove one key.";
        EmptyFile: "A file that had objects is empty; they stay in use.", "Restore its content, or delete it.";
        InvalidJson: "The file is not valid JSON.", "Correct the named line.";
        InvalidYaml: "The file is not valid YAML.", "Correct the named line.";
        MisnamedFile: "A file is not read because of its name, such as `app.yml.txt`.", "Rename it.";
        MoreFindings: "There are more problems than are listed.", "Correct the listed ones first.";
        NoManifests: "The folders have no manifest and no certificate.", "Add a file, or name another folder.";
        NotAFile: "A manifest or certificate is not a regular file.", "Replace or remove it.";
        NotAManifest: "A path that was named directly has an unknown extension.",
            "Rename it to `.yaml`, or name its folder.";
        NotAnObject: "A document lacks `apiVersion` or `kind`.", "Add them, or move the file out of the folder.";
        NotUtf8: "The file is not text in UTF-8 or UTF-16.", "Save it as UTF-8.";
        SettingsFile: "The folder has a settings file, which is not read from there.", "Pass it with `--settings`.";
        TooComplex: "A document is nested too deeply, or its aliases expand too far.",
            "Simplify it; see [limits](limits.md).";
        TooDeep: "A folder is more than 16 levels below the root.", "Move it up.";
        TooLarge: "A file, certificate or key exceeds its size limit.", "Split the file, or remove what is not needed.";
        UnknownKind: "Objects of this kind are not read. As a warning, another kind is probably meant.",
            "Correct `kind` and `apiVersion`, or ignore it.";
        Unreadable: "A file or folder cannot be read; its last objects stay in use.",
            "Correct the path or its permissions.";
        Unsteady: "A certificate and its key kept changing while they were read.", "Nothing; they are read again.";
        UnusedFile: "A file that looks like a certificate or key is not used.",
            "Remove it, or store it as unencrypted PEM.";
    }
    "Objects and fields" {
        EmptyIngress: "The Ingress has neither a rule nor a default backend.", "Add one.";
        EmptyRule: "A rule has no paths, so it matches no request.", "Add a path.";
        EncodedTwice: "PEM in a Secret has one layer of base64 too many.",
            "Use plain text in `stringData`, or base64 in `data`.";
        GuardNotApplied: "An invalid version adds or changes an access rule, so the requests of the object get 503.",
            "Correct the error in the object or its file.";
        GuardRemoved: "A change in the last 24 hours removed an access rule from the object, or from one of its hosts or paths.",
            "Restore it if that was a typo; otherwise nothing.";
        InvalidAddress: "A value is not an IP address or network.", "Correct it.";
        InvalidBase64: "A value in `data` of a Secret is not base64.", "Encode it, or move it to `stringData`.";
        InvalidHost: "A host name or the path of a Unix socket is invalid.", "Write it without scheme, port or path.";
        InvalidName: "A name or namespace is not valid in Kubernetes.", "Use lower-case letters, digits and `-`.";
        InvalidPath: "A path is invalid, and is not served.", "Correct it as the message says.";
        InvalidPathType: "`pathType` is unknown.", "Use `Exact`, `Prefix` or `ImplementationSpecific`.";
        InvalidPort: "A port number or name is invalid.", "Use a number from 1 to 65535, or the name of a port.";
        InvalidTime: "A timestamp is invalid and ignored.", "Write it as in `2026-01-01T00:00:00Z`.";
        InvalidValue: "A field has a value that is not allowed there.", "Correct it as the message says.";
        MissingField: "A required field is missing.", "Add it, or check its spelling and indentation.";
        NoUsableRule: "All rules of the Ingress are invalid.", "Correct the other errors of the object.";
        OverBudget: "The object exceeds a [limit](limits.md#objects), and is refused.", "Split or simplify it.";
        RefusedAfterCrash: "A generation crashed while it applied this version of the object.",
            "Change the object, and report the crash.";
        SplitRule: "One rule has only a host, and the next one only paths.", "Remove the `-` in front of `http`.";
        UnknownField: "A field is not known. It is ignored, unless it is a misspelled or misplaced one, or in a policy.",
            "Check its spelling and indentation.";
        UnsupportedVersion: "The `apiVersion` of a known kind is not supported.",
            "Convert the object to the named version.";
        WrongType: "A field has the wrong type, such as a string for a number.",
            "Check quotes, dashes and indentation.";
    }
    "Annotations" {
        ConfigMapNotFound: "A ConfigMap that an annotation or setting names does not exist.",
            "Create it, or correct the name.";
        EmptyAnnotation: "An access annotation is empty, so requests are served without it.", "Set it, or remove it.";
        ForeignAnnotation: "An annotation of another controller, or one with a wrong prefix, has no effect.",
            "Use its counterpart in [annotations](annotations.md).";
        ForbiddenByOperator: "The Ingress breaks a limit that the settings put on authors, so it is not served.",
            "Remove what the message names; see [limits on authors](shared-hosts.md#limits-on-authors).";
        IncompleteAnnotation: "An access annotation lacks the one that it belongs to.",
            "Add the named one, or remove it.";
        InvalidAnnotation: "The value is invalid, or the name misspelled; if the annotation restricts access, requests get 503.",
            "Correct it; see [annotations](annotations.md).";
        InvalidConfigMap: "A ConfigMap with headers has an invalid entry.", "Correct the entry.";
        MisplacedAnnotation: "An annotation is not read where it stands, so requests are served without it.",
            "Rename or move it as the message says.";
        SnippetRefused: "A snippet is forbidden, or has a directive that is not supported.",
            "Use the named alternative; see [snippets](snippets.md).";
        UnknownAnnotation: "The name is not known, so the annotation has no effect.",
            "Correct the spelling, or remove it.";
        UnsupportedAnnotation: "The annotation, or a part of it, is not supported here.",
            "Use the named alternative, or remove it.";
    }
    "Hosts and paths" {
        AliasConflict: "A `server-alias` has no effect, because another rule or alias has the name.",
            "Remove one of them.";
        CanaryConflict: "An older canary has the same path.", "Keep one canary for each path.";
        CanaryOfOtherNamespace: "The main Ingress of a canary is in another namespace.", "Move the canary there.";
        CanaryWithoutMain: "No Ingress has the host and path of a canary.",
            "Give both the same host, path and path type.";
        ChallengeBlocked: "An HTTP-01 challenge does not reach the solver of cert-manager.",
            "Remove the cause in the message; see [cert-manager](cert-manager.md#a-challenge-is-blocked).";
        DuplicatePath: "An Ingress has a path twice; the first one is used.", "Remove one.";
        HostContested: "Objects of several namespaces claim a host.",
            "Check that this is intended; see [shared hosts](shared-hosts.md).";
        HostNotOwned: "Another namespace owns the host, which limits this object.",
            "Move it to that namespace; see [shared hosts](shared-hosts.md).";
        IngressClassNotFound: "The class of the Ingress does not exist, so it is not served.",
            "Use the class of this gateway.";
        InvalidPattern: "A path is not a valid regular expression, and is not served.",
            "Correct it, without lookaround and backreferences.";
        LiteralPath: "A path such as `/api/*` is compared as plain text.",
            "Use the prefix `/api`, or a regular expression.";
        MissingGroup: "`rewrite-target` uses a group that the path does not have.", "Add the group to the path.";
        NoIngressClass: "The Ingress has no class, so it is not served.", "Set `ingressClassName`.";
        OtherIngressClass: "The class of the Ingress belongs to another controller.",
            "Change the class if this gateway should serve it.";
        PassthroughDisabled: "`ssl-passthrough` has no effect, so the gateway terminates TLS.",
            "Set `enable-ssl-passthrough`.";
        PassthroughRefused: "An access rule cannot be enforced with `ssl-passthrough`, so connections are closed.",
            "Remove one of the two.";
        PassthroughWithoutRoot: "`ssl-passthrough` needs a host and the path `/`.", "Add that rule.";
        PathConflict: "An older object has the same host and path.", "Change the path or the host.";
        PathNormalised: "A path is used in its canonical form.", "Write it in that form.";
        RewriteDropsPath: "`rewrite-target: /` replaces the whole path, not only the prefix.",
            "Follow the [recipe](recipes.md#rewrite); for a single path, end it with `$`.";
        PathsArePatterns: "Another Ingress makes all paths of the host regular expressions.",
            "Check that the paths still match only what they should.";
        RouteClosed: "The route responds with 503, because a restriction cannot be enforced.",
            "Correct the errors of its object.";
        TooManyAliasRoutes: "The paths of a host times its aliases exceed the [limit](limits.md#sizes).",
            "Use fewer aliases, or a wildcard.";
    }
    "Backends" {
        BackendCaMissing: "The Secret with the CA of a backend or provider is missing or has no `ca.crt`.",
            "Provide it.";
        BackendIsGateway: "A backend has the address and port of the gateway itself.",
            "Correct its port, or move the gateway to another.";
        BackendProtocol: "Requests got 502, because the backend sent no valid response.",
            "Read its log, and compare its protocol with `backend-protocol`.";
        BackendTlsFailed: "TLS to a backend has failed recently.", "Follow the repair in the message.";
        BackendTimeout: "Requests got 504, because the backend exceeded a timeout.",
            "Find out why it is slow, or raise the timeout.";
        BodyTooLarge: "Requests got 413, because their body exceeded a limit.", "Raise the limit in the message.";
        ClientAuthUsageMissing: "The client certificate for backends lacks the usage `clientAuth`.",
            "Use a certificate of a private CA.";
        EndpointUnhealthy: "An endpoint is unreachable, fails its health check, hangs or is ejected.",
            "Start or repair the backend.";
        ExternalNameRefused: "The target of an ExternalName Service or of a URL is not allowed.",
            "Use a Service with endpoints, or another target.";
        InvalidBackend: "A rule has no valid backend.", "Correct the errors of its object.";
        InvalidBackendCa: "The CA for a backend or provider is invalid.", "Correct `ca.crt` in its Secret.";
        InvalidService: "An entry of the TCP or UDP services is invalid.", "Correct it; see [TCP and UDP](layer4.md).";
        NoAddress: "An endpoint has no valid address.", "Add an IP address.";
        NameNotResolved: "DNS fails for the name of a backend, or does not have it.",
            "Correct the name, or repair the DNS server.";
        NoEndpoints: "The Service has no ready endpoint, so requests get 503.",
            "Check its pods; in a folder, add an EndpointSlice or use `ExternalName`.";
        NoService: "An EndpointSlice names no Service.", "Add the label `kubernetes.io/service-name`.";
        PortConflict: "A TCP or UDP service uses a port of the gateway.", "Choose another port.";
        ProxyIgnored: "`PROXY` has no effect for a UDP service.", "Remove it.";
        ResourceBackend: "A `resource` backend is not supported, so requests get 404.",
            "Use a Service, or a [redirect or fixed response](rules/backends.md#rules-without-a-backend).";
        RequestsAbandoned: "Many recent clients of the host gave up before the backend responded.",
            "Read the log of the backend.";
        ResponsesSlow: "The backend of the host responds much more slowly than before.",
            "Check its load, and what it depends on.";
        ServerErrors: "Many recent requests of the host failed.", "Read the cause on its page, or in the access log.";
        ServiceNotFound: "The Service does not exist in the namespace.", "Create it, or correct the name.";
        ServicePortNotFound: "The Service has no such port.", "Use one of the listed ports.";
        TooManyEndpoints: "A port of the Service has too many endpoints.",
            "List the port earlier, or give it its own Service.";
        UnknownPort: "`$service_port` needs a port number, but the rule has a name.", "Use the number.";
        UnknownZone: "The zone of the replica is unknown, so all zones get requests.", "Set `zone`.";
        UnsupportedAddressType: "An EndpointSlice has names instead of addresses.",
            "Use a Service of type `ExternalName`.";
        UnsupportedProtocol: "The protocol of a listener or backend is not supported there.",
            "Use one that the message names.";
    }
    "Access control" {
        ClientAuthConflict: "Another object configures client certificates for the host.",
            "Configure them in one object, or add `auth-tls-scope: paths`.";
        ClientCaExpired: "Certificates in `ca.crt` for clients are expired or not yet valid.", "Replace them.";
        ClientCaMissing: "Client certificates cannot be verified without a CA.",
            "Set `auth-tls-secret` to a Secret with `ca.crt`.";
        GeoDatabaseUnusable: "A MaxMind database is missing, damaged or too large.",
            "Provide the [file](geoip.md), or raise the memory limit.";
        GuardOutranked: "Another route, a rewrite, a `location` or TLS passthrough serves the requests without this access rule.",
            "Give that the same rule, or change its path or host.";
        DoubtfulClaimRule: "A rule on claims probably admits no user, or too many.", "Write it as the message says.";
        InvalidClientCa: "The CA for client certificates is invalid.", "Correct `ca.crt` and `ca.crl`.";
        InvalidClientCredentials: "The Secret of a login is incomplete or invalid.",
            "Correct its keys; see [login](login.md).";
        InvalidSecretName: "An annotation has an invalid name of a Secret, or one in another namespace.",
            "Name a Secret of the same namespace.";
        InvalidServerSecret: "The Secret in `rate-limit-server-secret` is unusable, so each replica counts alone.",
            "Give it the key `password`.";
        LimitNotShared: "An annotation for a shared limit has no effect.",
            "Add what the message names; see [rate limits](rate-limits.md).";
        LimitServerUnavailable: "The server for shared rate limits does not respond.",
            "Check its address and credentials.";
        NoApiKeys: "The Secret has no usable API key.", "Add [keys](api-keys.md).";
        NoUsers: "The Secret in `auth-secret` has no usable user, so requests get 503.",
            "Add users in the format of `auth-secret-type`.";
        ProviderUnavailable: "The issuer of tokens or logins cannot be reached.", "Check its URL and its CA.";
        RevocationListExpired: "A list in `ca.crl` has expired, so clients of its issuer are rejected.",
            "Replace the list.";
        SubrequestLoop: "`auth-url` or `mirror-target` leads to a route that needs the same subrequest.",
            "Give its path a route without that annotation.";
        SubrequestRouteIgnored: "The URL matches a younger route of another namespace, which is not used.",
            "If you trust it, add it to `subrequest-namespaces`.";
        SubrequestToApplication: "`auth-url` leads to a public route of the application, whose 200 allows every client.",
            "Give its path a rule to the authentication service.";
        SubrequestToFixedResponse: "`auth-url` leads to a fixed 2xx response, so requests get 500.",
            "Point it to the authentication service.";
        SubrequestToOtherNamespace: "The URL leads to a route of another namespace.",
            "If you trust it, add it to `subrequest-namespaces`.";
        SubrequestWithoutRoute: "No route serves the URL of a subrequest.", "Add a rule for its path.";
        UnusableApiKeys: "Entries of the Secret are ignored as API keys.", "Replace them as the message says.";
        UnusableKeySet: "The keys of an issuer of tokens are missing or invalid.",
            "Correct the [source of the keys](tokens.md#keys).";
        UnusableUsers: "Users of the Secret are ignored.", "Use a [supported hash](annotations.md#auth-secret).";
        UnverifiedClients: "Clients with self-signed certificates are allowed.",
            "Let the backend check `ssl-client-verify`.";
    }
    "Certificates and keys" {
        AlternativeNamesMissing: "A new certificate has its name only in the subject, where browsers ignore it.",
            "Get one with subject alternative names, or [accept it](certificates.md#release-a-held-renewal).";
        AriFailed: "The renewal information of a certificate cannot be fetched.", "Check the connection to its CA.";
        AwaitingCertificate: "A host keeps its certificate until one is issued, or switches to ACME unless its Secret is renewed.",
            "Nothing, unless the order fails.";
        AwaitingStaple: "A new certificate requires an OCSP staple, and waits for it.",
            "Nothing, unless its responder fails.";
        BeginWithin: "A PEM block starts in the middle of a line.", "Start it on a line of its own.";
        CaConstrained: "An intermediate CA in a bundle has constraints on names or policies in its chain.",
            "Nothing, unless its certificates [violate them](rules/client-certificates.md#chains).";
        CaUnusable: "A CA in a bundle is revoked or invalid, so all its certificates are rejected.", "Replace or remove it.";
        CaExpired: "A CA certificate for clients or backends has expired.", "Replace or remove it.";
        CaExpiring: "A CA certificate for clients, backends or the mesh expires soon.", "Add its successor.";
        CandidateExpired: "A new certificate or its chain has expired; the previous one stays in use.",
            "Provide a valid one.";
        CandidateNotYetValid: "A new certificate is not valid yet; the previous one stays in use.",
            "Wait, or check the clock.";
        CandidateRevoked: "A new certificate is revoked; the previous one stays in use.", "Provide another one.";
        CertificateExpired: "The certificate has expired.", "Renew it.";
        CertificateExpiring: "The certificate expires soon.", "Renew it.";
        CertificateInvalid: "A certificate cannot be decoded.", "Replace it.";
        CertificateLoaded: "A Normal Event: a Secret that was missing or invalid is served.", "Nothing.";
        CertificateMissing: "There is a key, but no certificate.", "Add the certificate in PEM.";
        CertificateNotAllowed: "A mounted certificate covers the host, but its folder is for other namespaces.",
            "Name a Secret, or list the namespace in [`certificate-folders`](certificate-folders.md).";
        CertificateNotIssued: "An automatic certificate could not be issued.",
            "Remove the cause in the message; see [ACME](acme.md).";
        CertificateNotYetValid: "The certificate is not valid yet.", "Check the clock, or wait.";
        CertificateRejected: "Clients reject a certificate since it replaced another one.",
            "Restore the previous one, or [correct the new one](troubleshooting.md#clients-reject-a-new-certificate).";
        CertificateRevoked: "The CA has revoked the certificate.", "Replace it.";
        CertificateRotated: "A Normal Event: a new certificate has replaced another one.", "Nothing.";
        CertificateUnknown: "The OCSP responder does not know the certificate.",
            "Check its chain, or wait if it is new.";
        ChainCompleted: "A chain only works with an intermediate that the gateway remembers from an earlier one.",
            "Provide the whole chain.";
        CrlFailed: "The certificate cannot be checked against its CRL.", "Check the connection to its CA.";
        HandshakesFail: "Many recent TLS handshakes of the host failed.",
            "Check its certificate and the TLS versions of clients.";
        HostConflict: "Several Secrets are named for a host; the message says which one is used.",
            "Remove one of the entries.";
        FallbackNotKept: "A new replica would not serve a previous certificate or a remembered intermediate.",
            "Repair the certificate before the next rollout, or let the gateway [store it](certificates.md#replicas).";
        FallbackNotRemoved: "The copy of a previous key stays in the cluster, although its hold has ended.",
            "Let the gateway patch its Secret, or delete that.";
        HostMismatch: "The certificate does not cover the host.", "Use one with that name.";
        MountedFileWorse: "A name works with the mounted files of an earlier replica, but not with those of this one.",
            "Repair the file, or [accept it](certificate-folders.md#a-bad-renewal).";
        CrlDownloadFailed: "A CRL from `portcullis.dev/crl-urls` cannot be downloaded or used.",
            "Remove the cause in the message before the previous list expires.";
        CrlScoped: "The CRLs of a CA cover only certificates that name their distribution point.",
            "If its certificates do not, issue a list without an issuing distribution point.";
        CrlUnused: "A CRL is not signed by its CA, is not valid yet, or is of a kind that is not supported.", "Replace or remove it.";
        IssuerCrlMissing: "No CRL covers an intermediate CA of a bundle.", "Add the list of its issuer.";
        MisplacedCrl: "A revocation list has no effect where it is.", "Put it into `ca.crl` of the Secret with its CA.";
        NoCipherSuite: "No TLS 1.2 suite in `ssl-ciphers` fits the certificates of a host.", "Add a suite for their key type.";
        PinnedCertificate: "A certificate in a bundle is no CA, so it vouches only for itself.",
            "If it has signed others, issue it again with `CA:TRUE`.";
        CrlExpired: "A CRL for clients, backends or the mesh has expired.", "Store a newer one.";
        CrlExpiring: "A CRL for clients, backends or the mesh expires soon.", "Store a newer one.";
        KeyTypeLost: "A new certificate has another key type than the previous one.",
            "Add a certificate of the old type if clients need it, or [accept it](certificates.md#release-a-held-renewal).";
        Precertificate: "A certificate is the copy for transparency logs.", "Get the final certificate from its CA.";
        InvalidChain: "A new chain fails verification, in itself or against its `ca.crt`; the previous one stays in use.",
            "Provide the current chain of its CA, and that CA's root in `ca.crt`.";
        PublicTrustLost: "A new certificate is not publicly trusted, unlike the previous one, which stays in use.",
            "Restore a public certificate, or [accept it](certificates.md#release-a-held-renewal).";
        RootExpiring: "The private root of a served chain expires soon or has expired, before its leaf.",
            "Renew the root, give it to clients, and update it in `ca.crt` or the chain.";
        RootChanged: "A new certificate leads to another root that is not public.",
            "Restore the previous CA, or [accept it](certificates.md#release-a-held-renewal).";
        SelfSignedCertificate: "A self-signed certificate follows an issued one.",
            "Replace it, or [accept it](certificates.md#release-a-held-renewal).";
        ServerAuthUsageMissing: "The extended key usage of a certificate lacks `serverAuth`.", "Get a server certificate.";
        StagingCertificate: "A certificate is from the staging environment of a public CA.",
            "Order it from the production directory, or [accept it](certificates.md#release-a-held-renewal).";
        TemporaryCertificate: "A certificate is the temporary one of cert-manager.", "Check why its order does not finish.";
        IntermediateMissing: "The chain lacks an intermediate certificate.", "Append it to the certificate.";
        InvalidTicketKey: "A session ticket key is invalid and ignored.", "Generate it with `portcullis tickets`.";
        IssuerUnavailable: "The source of automatic certificates does not work.", "Remove the cause in the message.";
        KeyAmongCertificates: "The certificate field also has a private key.", "Remove the key from it.";
        KeyEncrypted: "The private key has a passphrase.", "Remove it with `openssl pkey -in OLD.key -out NEW.key`.";
        KeyInvalid: "The private key cannot be decoded.", "Replace it.";
        KeyMismatch: "The private key does not belong to the certificate.", "Provide the matching pair.";
        KeyMissing: "There is a certificate, but no private key.",
            "To serve it, add the key in PEM. A [CA file](rules/client-certificates.md#ca-files) needs none.";
        KeyPairMissing: "The Secret has neither `tls.crt` nor `tls.key`.", "Add both.";
        KeyTooLarge: "The RSA key has more than 4096 bits.", "Use a smaller key.";
        KeyUnsupported: "The type or format of the key is not supported.", "Convert or replace it as the message says.";
        MustStapleUnstapled: "The certificate requires an OCSP staple, but has none.",
            "Check its responder; see [OCSP](ocsp.md).";
        NamesIgnored: "Invalid names in the certificate are ignored.", "Reissue it if it needs them.";
        NoCertificate: "No certificate covers the host.", "Provide one; see [certificates](certificates.md).";
        NoTicketKeys: "The Secret has no valid session ticket key.", "Generate one with `portcullis tickets`.";
        OcspFailed: "No OCSP response could be fetched.", "Check the connection to the responder; see [OCSP](ocsp.md).";
        OcspIssuerUnknown: "There is no OCSP staple, because the chain lacks the issuer.", "Append its certificate.";
        PemInvalid: "The PEM text is damaged.", "Correct the named line.";
        RenewalOverdue: "The time at which the CA requested a renewal has passed.",
            "Renew it, and check its ACME client.";
        RevocationAnnounced: "The CA has revoked the certificate, or is about to.", "Replace it now.";
        SecondKey: "There is more than one private key.", "Remove the others.";
        SecretNotFound: "A Secret does not exist in the namespace.", "Create it, or correct the name.";
        SecretNotGranted: "The namespace does not let the gateway read a Secret.",
            "Run the command in the message; see [Secrets by grant](secret-grants.md).";
        TlsHostWithoutRule: "A host in `spec.tls` has no rule.", "Add a rule, or remove the host.";
        TlsIgnored: "The rules have no host, so the Secret in `spec.tls` is not used.", "Add a host.";
        TlsNotRequested: "The local CA is enabled, but the Ingress has no `spec.tls`.", "List the host there.";
        TooManyCertificates: "The chain has too many certificates.", "Keep only the leaf and its intermediates.";
        TooManyNames: "The certificate has too many names.", "Split it.";
        TooManyTicketKeys: "The Secret has more than 16 session ticket keys.", "Remove the oldest.";
        UnrelatedCertificate: "A certificate is not part of the chain.", "Remove it.";
        WeakKey: "The RSA key has fewer than 2048 bits.", "Use a larger key.";
        WrongSecretType: "The Secret for session ticket keys has another type.",
            "Use `portcullis.dev/session-ticket-keys`.";
    }
    "Gateway API" {
        AddressNotAssigned: "The Gateway has no address yet.", "Check its Service and the load balancer.";
        AddressNotUsable: "A Gateway does not get the address or load balancer that it requests.",
            "Set `gateway-addresses: service`, or correct `spec.addresses` or `spec.infrastructure`.";
        BackendNotFound: "The Service or port of a `backendRef` does not exist.",
            "Create it, or correct the reference.";
        ConfigurationChanged: "A condition notes that clients without a valid certificate are allowed.",
            "Let the backends check `ssl-client-verify`.";
        Conflicted: "An older BackendTLSPolicy applies to the Service.", "Remove one.";
        HostnameConflict: "Another listener has the same port and hostname.", "Change one of them.";
        HostOfIngress: "An Ingress serves a hostname of the route.",
            "Remove the Ingress, or set `prefer-gateway-api` on it.";
        IneffectiveFilter: "A filter, or a part of it, has no effect.", "Change it as the message says.";
        Invalid: "The object, or a listener of it, is invalid.", "Correct what the message names.";
        InvalidCACertificateKind: "A reference to a CA has an unsupported kind.", "Name a ConfigMap or a Secret.";
        InvalidCACertificateRef: "A reference to a CA cannot be resolved.", "Name an object with a valid `ca.crt`.";
        InvalidCertificateRef: "The certificate of a listener is missing or invalid.",
            "Correct `certificateRefs` or its Secret.";
        InvalidClientCertificateRef: "The client certificate for backends is missing or invalid.",
            "Correct the reference or its Secret.";
        InvalidKind: "A reference has an unsupported group or kind.", "Correct the reference.";
        InvalidParameters: "`parametersRef` is not supported.", "Remove it.";
        InvalidRouteKinds: "A listener allows kinds of routes that its protocol cannot serve.",
            "Correct `allowedRoutes.kinds`.";
        ListenersNotValid: "Listeners of the object are not accepted.", "Correct their errors.";
        NoMatchingListenerHostname: "No listener has a hostname in common with the route.", "Correct the hostnames.";
        NoMatchingParent: "No listener has the `sectionName` and port of the reference.", "Correct `parentRefs`.";
        NotAllowed: "The Gateway does not allow ListenerSets of this namespace.", "Change its `allowedListeners`.";
        NotAllowedByListeners: "No listener allows this kind of route from this namespace.", "Change `allowedRoutes`.";
        NoValidCACertificate: "None of the references to a CA is usable.", "Name an object with a valid `ca.crt`.";
        OverlappingHostnames: "The hostnames of two TLS listeners overlap, so some requests get 421.",
            "Use distinct hostnames, or accept that clients reconnect.";
        ParentNotAccepted: "The Gateway of a ListenerSet is not accepted.", "Correct its errors.";
        ParentNotServed: "In a folder, the Gateway of a route is missing or belongs to another controller.",
            "Correct `parentRefs`, or add the Gateway and its GatewayClass.";
        Pending: "The object is not programmed yet.", "Wait.";
        PortUnavailable: "A port cannot be opened.", "Free it, or choose another.";
        ProtocolConflict: "Another listener has a different protocol on the port.", "Change one of the ports.";
        RefNotPermitted: "A reference to another namespace is not allowed.", "Add a ReferenceGrant there.";
        ServiceNotWritten: "The Services of Gateways cannot be updated.", "Check the RBAC rules.";
        TargetNotFound: "The target of a policy does not exist.", "Correct `targetRefs`.";
        UnenforcedGuard: "A guard applies to nothing that is served, and other routes or listeners get its requests.",
            "Correct the class, parent or port; see [unenforced guards](unenforced-guards.md).";
        UnenforcedPolicy: "A policy is not enforced, so requests are served without it.",
            "Replace it as the message says; see [unenforced guards](unenforced-guards.md).";
        UnsupportedAddress: "The type of an address is not supported.", "Use `IPAddress`.";
        UnsupportedValue: "A field or value is not supported, and closes what it could restrict.",
            "Correct or remove it; see [Gateway API](gateway-api.md).";
    }
    "Mesh" {
        ConflictingFields: "A rule combines fields that exclude each other.", "Remove one.";
        ConflictingTargets: "A policy has more than one of `selector`, `targetRef` and `targetRefs`.", "Keep one.";
        EdgeIdentityShared: "`mesh-edge-certificate` has the identity of the waypoint, and is not used.",
            "Use the certificate of another ServiceAccount.";
        EmptyList: "A list of a policy is empty.", "Add an item, or remove the field.";
        EmptyMatch: "A source, operation or condition has no values.", "Add one, or remove it.";
        HboneCertificateMissing: "`hbone-port` is set without a certificate.", "Set `hbone-certificate`.";
        IngressBypassesWaypoint: "Ingresses cannot use the waypoint of a Service, so their requests get 403.",
            "Restrict them with annotations, then change the label.";
        InvalidAction: "The action of a policy is unknown.", "Use `ALLOW`, `DENY`, `AUDIT` or `CUSTOM`.";
        InvalidAuthorization: "A compiled policy is invalid.", "Generate it again; see [policies](policy.md).";
        InvalidMode: "The mTLS mode is unknown.", "Use `UNSET`, `DISABLE`, `PERMISSIVE` or `STRICT`.";
        InvalidPolicyKey: "A pod names a policy in the wrong form, so its connections are denied.",
            "Write `NAMESPACE/NAME`.";
        InvalidPrincipal: "A principal is invalid.", "Correct it; see [policies](policy.md).";
        InvalidProvider: "`provider` does not fit the action.", "Set it for `CUSTOM` only.";
        InvalidSelector: "A selector has an empty key or a wildcard.", "Correct its labels.";
        InvalidServiceAccount: "An entry of `serviceAccounts` is invalid.", "Correct it; see [policies](policy.md).";
        InvalidTrustBundle: "The root certificates of the mesh are invalid.", "Replace them.";
        InvalidWaypoint: "The Gateway of a waypoint cannot be used.", "Correct it; see [waypoint](waypoint.md).";
        LastGoodStays: "A policy is invalid; its last valid version stays in use.", "Correct its errors.";
        LeftOut: "A compiled policy with an invalid scope or selector is ignored.", "Correct that field.";
        NameTaken: "The name of a policy is already used by another.", "Rename it.";
        NodeLagging: "A ztunnel is not connected or does not answer, so it may enforce older policies.",
            "Read its log; see [ztunnel](ztunnel.md#if-it-fails).";
        NodeRejected: "A ztunnel has rejected a resource.", "Check its release; see [ztunnel](ztunnel.md#if-it-fails).";
        NoIdentity: "The certificate of the gateway has no SPIFFE ID.", "Use one of the workload CA.";
        NoRules: "A `DENY` policy has no rules, and so no effect.", "Add a rule, or remove it.";
        NotSentToNodes: "Sidecars, ServiceEntries and WorkloadEntries have no effect without istiod.",
            "Remove them, or keep istiod.";
        NotTransportPolicy: "The policy applies only at a waypoint.", "To cover direct connections, use a selector.";
        Outranked: "An older PeerAuthentication applies to the same workloads.", "Merge them.";
        PodCertificatesUnavailable: "Pod certificates cannot be signed.",
            "Remove the cause in the message; see [pod certificates](pod-certificates.md).";
        PolicyDenies: "A policy closes a backend to clients of the gateway.", "Allow them in the policy.";
        PolicyNotFound: "A pod names a policy that does not exist, so connections are denied.",
            "Create it, or correct the name.";
        PublicHostsClosed: "`STRICT` mTLS gives clients of the public ports 403.",
            "Set `mesh-edge-certificate`; see [mesh](mesh.md#from-permissive-to-strict).";
        RootExpired: "Expired root certificates of the mesh are ignored.", "Remove or replace them.";
        SelectorIgnored: "A selector in the root namespace is not supported, so the object is ignored.",
            "Move it to the namespace of its workloads.";
        SelectorRequired: "`portLevelMtls` needs a selector.", "Add one.";
        TooManyPorts: "The HBONE port serves only the first ports of the Service.", "Split the Service.";
        TrustBundleNotFound: "The mesh has no root certificates.", "Provide them; see [mesh](mesh.md).";
        UnknownKey: "The key of a condition is not known.", "Correct it; see [policies](policy.md).";
        WaypointCanaryIgnored: "A Service names a waypoint of this gateway as its canary, which is not supported.",
            "Remove the label, and switch with `istio.io/use-waypoint`.";
        WaypointNotAllowed: "The waypoint does not allow this namespace.", "Add it to `allowedRoutes`.";
        WaypointUnavailable: "A Service names a waypoint that the gateway does not provide, so ztunnel closes it.",
            "Correct the Gateway or the label; see [waypoint](waypoint.md).";
        WorkloadCaDown: "The workload CA is not running.", "Remove the cause in the message; see [CA](ca.md).";
        WorkloadCaLeaseUnavailable: "The leader election of the workload CA fails.", "Check the RBAC rules for Leases.";
        WorkloadCaRootUnavailable: "The workload CA has no usable root.",
            "Remove the cause in the message; see [CA](ca.md).";
        WorkloadCaTrustOutdated: "A revocation list of the workload CA is expired or missing, or its files lack a published root.",
            "Update its files; see [trust](ca-trust.md).";
        WorkloadCaWaiting: "The workload CA has no signing certificate for the published roots.",
            "[Restore it](ca-trust.md#backup-and-restore).";
    }
    "Settings and operation" {
        AddressNotPublished: "Ingresses get no address in their status.", "Check `publish-service` and its load balancer.";
        BackendLimit: "Requests were refused, because their backend had too many in flight.", "Check whether it hangs.";
        ClockWrong: "The clock differs from that of the API server, or from the time that the gateway has counted.",
            "Correct it; see [a wrong clock](rules/operations.md#a-wrong-clock).";
        CompressionSkipped: "Responses were sent without compression to save memory.",
            "Raise the memory limit, or add replicas.";
        ConditionsForbidden: "The status of policies cannot be written.", "Check the RBAC rules.";
        DoubtfulSetting: "A setting is valid, but probably not what is meant.", "Check it against the message.";
        EventsForbidden: "Events cannot be written.", "Check the RBAC rules.";
        GenerationCrashed: "The gateway crashed recently, and was restarted.",
            "Read the log of that time, and check the memory limit.";
        Http3Unavailable: "HTTP/3 is not served, or is impaired.",
            "Remove the cause in the message; see [HTTP/3](http3.md).";
        InvalidSetting: "The value of a setting is invalid.", "Correct it; see [settings](settings.md).";
        InvalidTlsSettings: "The TLS settings cannot be applied; the previous ones stay in use.",
            "Correct the protocols and ciphers.";
        KindNotFound: "The API server does not have a kind yet.", "Install its CRD if you use it.";
        MemoryLimit: "The gateway shed load at its memory limit.", "Raise `memory-limit`, or add replicas.";
        MirrorSkipped: "Requests were not mirrored under load.", "Check whether the mirror is slow.";
        NoLease: "The leader election fails, so status and Events are not written.", "Check the RBAC rules for Leases.";
        NotWatched: "A folder or a kind is not watched, so changes arrive late or not at all.",
            "Check the inotify limits, or the API server and RBAC rules.";
        RequestBufferFull: "Requests were refused, because there was no room for their body.",
            "Raise `request-buffer-limit`.";
        RestartPending: "A changed setting takes effect with the next generation.", "Run `portcullis restart`.";
        SeenLate: "Too many objects need a watch of their own, so this one is polled.",
            "Refer to fewer objects, or accept the delay.";
        SettingsRejected: "New settings are rejected; the last good ones stay in use.", "Correct the named error.";
        SettingWithoutEffect: "A setting has no effect here.", "Remove it.";
        StaleObjects: "Objects come from the on-disk cache.", "Check the connection to the API server.";
        StateNotStored: "A write to the state directory fails, and is repeated.",
            "Free space, or correct the permissions; see [stored state](rules/operations.md#stored-state).";
        StatusContested: "Another controller overwrites the status.", "Let only one controller serve the class.";
        StatusForbidden: "The status of objects cannot be written.", "Check the RBAC rules.";
        StatusRefused: "The API server rejects a status.", "Check that the CRDs are of a supported version.";
        UnenforcedRestriction: "A setting that restricts access is invalid or not supported, so all routes are closed.",
            "Correct or remove it.";
        UnknownSetting: "The name of a setting is not known.", "Correct the spelling.";
        UnsupportedSetting: "A setting, or a part of it, is not supported.", "Use the named alternative, or remove it.";
        UntrustedProxy: "A load balancer seems to be in front, but is not trusted.",
            "Set `proxy-real-ip-cidr` and `use-forwarded-headers`.";
    }
    "Only from `portcullis migrate` and `portcullis policy`" {
        BackendNotTried: "No endpoint of a TLS backend accepts a connection from here.", "Run the command in the cluster.";
        BackendTlsWorks: "The handshake with a backend works.", "Nothing.";
        CipherGroups: "A group in `ssl-ciphers` has suites that are not supported.", "Count their clients with `--access-log`.";
        ClientsSupported: "All clients in the access log use a supported version and suite.", "Nothing.";
        ClientsUnsupported: "Some clients in the access log do not.", "See [old peers](old-peers.md).";
        ExclusiveValue: "Both controllers cannot have this value at once, so it is left out.",
            "Set it after you remove ingress-nginx.";
        MissingName: "A policy has no name, and is ignored.", "Add `metadata.name`.";
        NotAPolicy: "Objects of other kinds are ignored.", "Nothing.";
        ReplacedSelector: "A selector for the pods of ingress-nginx now selects the new ones.", "Nothing.";
        TemplateNotExpanded: "A value has a template, which only Helm expands.", "Check its result yourself.";
        UnknownVersion: "The `apiVersion` of a policy is not known.", "Use `security.istio.io/v1`.";
        UnsupportedFlag: "A flag of the controller would prevent the start.", "Correct or remove it.";
    }
}
