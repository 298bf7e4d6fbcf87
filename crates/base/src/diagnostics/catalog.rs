//! The reasons of diagnostics, each with its meaning and the next step. `docs/diagnostics.md` is
//! generated from them.

#[cfg(test)]
mod page;

use std::cmp::Ordering;
use std::fmt;

use serde::{Serialize, Serializer};

macro_rules! topics {
    ($($heading:literal { $($reason:ident: $meaning:literal, $step:literal;)+ })+) => {
        /// The identifier by which scripts recognize a problem. Its spelling is part of the
        /// interface.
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

/// Reasons sort alphabetically, as in all output.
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
        Duplicate: "Two definitions of the same object, site or user differ, or a route or password file has a copy.",
            "Rename or remove one.";
        DuplicateKey: "A YAML mapping repeats a key, often because `---` is missing.",
            "Separate the objects, or remove one key.";
        EmptyFile: "A manifest is empty, perhaps because it was cut off.",
            "Restore the file's contents, or delete it.";
        FolderRefused: "A manifest has an error, so the last accepted configuration serves and all edits wait.",
            "Fix the file and line given in the message.";
        FolderUnusable: "The folder of a site's files is missing or unreadable, or overlaps the gateway's own.",
            "Create the folder, make it readable, or move it beside the gateway's.";
        InvalidJson: "The file is not valid JSON.", "Fix the line given in the message.";
        InvalidYaml: "The file is not valid YAML.", "Fix the line given in the message.";
        MisnamedFile: "A file is skipped because of its name, such as `app.yml.txt`.", "Rename it.";
        MoreFindings: "There are too many problems to list them all.", "Fix the listed ones first.";
        NoManifests: "The folders contain no manifests or certificates.", "Add a file, or use a different folder.";
        NotAFile: "A manifest or certificate is not a regular file.", "Replace or remove it.";
        NotAManifest: "A file belongs to another program, or you passed one that has an unknown extension.",
            "Give it a `.yaml` extension, or pass its folder.";
        NotAnObject: "A document is missing `apiVersion` or `kind`.", "Add them, or move the file out of the folder.";
        NotUtf8: "The file is not UTF-8 or UTF-16 text.", "Save it as UTF-8.";
        SettingsFile: "The folder contains a settings file, but settings aren't loaded from there.",
            "Pass it with `--settings`.";
        TooComplex: "A document is nested too deeply, or its aliases expand too far.",
            "Simplify it; see [limits](limits.md).";
        TooDeep: "A folder is more than 16 levels below the root.", "Move it up.";
        TooLarge: "A file, certificate or key exceeds its size limit.",
            "Split the file, or remove what you don't need.";
        UnknownKind: "The gateway doesn't read objects of this kind. A warning or error means that you probably meant another kind.",
            "Fix `kind` and `apiVersion`, or ignore the message.";
        Unreadable: "A file or folder can't be read.",
            "Fix the path or its permissions.";
        Unsteady: "A certificate and its key kept changing while they were being read.",
            "Nothing; the gateway reads them again.";
        UnusedFile: "A file that looks like a certificate or key is not used.",
            "Remove it, or store it as unencrypted PEM.";
    }
    "Objects and fields" {
        EmptyIngress: "The Ingress has neither a rule nor a default backend.", "Add one.";
        EmptyRule: "A rule has no paths, so it matches no request.", "Add a path.";
        EncodedTwice: "The PEM data in a Secret is base64-encoded one time too many.",
            "Use plain text in `stringData`, or base64 in `data`.";
        GuardNotApplied: "A version that can't be used adds or changes an access rule, so the object's routes fail closed (503).",
            "Fix the error in the object.";
        GuardRemoved: "After a change in the last 24 hours, requests reach a backend without an access rule that they had to pass.",
            "If that was a mistake, restore the rule. Otherwise, nothing.";
        InvalidAddress: "A value is not an IP address or network.", "Fix it.";
        InvalidBase64: "A value in a Secret's `data` is not base64.", "Encode it, or move it to `stringData`.";
        InvalidHost: "A hostname or Unix socket path is invalid.", "Leave out the scheme, port and path.";
        InvalidName: "A name or namespace is not valid in Kubernetes.", "Use lowercase letters, digits and `-`.";
        InvalidPath: "A path is invalid, so it isn't served.", "Fix it as the message says.";
        InvalidPathType: "`pathType` is unknown.", "Use `Exact`, `Prefix` or `ImplementationSpecific`.";
        InvalidPort: "A port number or name is invalid.", "Use a number from 1 to 65535, or a port name.";
        InvalidTime: "A timestamp is invalid, so it's ignored.", "Use the format `2026-01-01T00:00:00Z`.";
        InvalidValue: "A field has a value that is not allowed there.", "Fix it as the message says.";
        MissingField: "A required field is missing.", "Add it, or check its spelling and indentation.";
        NoUsableRule: "Every rule in the Ingress is invalid.", "Fix the object's other errors.";
        OverBudget: "The object exceeds a [limit](limits.md#objects), so it's refused.", "Split or simplify it.";
        RefusedAfterCrash: "A generation crashed while applying this version of the object.",
            "Change the object, and report the crash.";
        SplitRule: "One rule has only a host, and the next one only paths.", "Remove the `-` in front of `http`.";
        UnknownField: "A field is unknown. It's ignored, unless it's a known field that is misspelled or misplaced, or it appears in a policy.",
            "Check its spelling and indentation.";
        UnsupportedVersion: "The kind is known, but this `apiVersion` is not supported.",
            "Convert the object to the version given in the message.";
        WrongType: "A field has the wrong type, such as a string instead of a number.",
            "Check quotes, dashes and indentation.";
    }
    "Annotations" {
        ConfigMapNotFound: "An annotation or setting refers to a ConfigMap that doesn't exist.",
            "Create it, or fix the name.";
        EmptyAnnotation: "An access control annotation is empty. With the `portcullis.dev` prefix, requests get 503.",
            "Give it a value, or remove it.";
        ForeignAnnotation: "An annotation has no effect because it belongs to another controller or has the wrong prefix.",
            "Use the equivalent from [annotations](annotations.md).";
        ForbiddenByOperator: "The Ingress violates a limit that the settings place on authors, so it isn't served.",
            "Remove the part given in the message; see [limits on authors](shared-hosts.md#limits-on-authors).";
        IncompleteAnnotation: "An access control annotation depends on another one, which is missing.",
            "Add the missing annotation, or remove this one.";
        InvalidAnnotation: "The value is invalid or the name is misspelled. If the annotation restricts access, requests get 503.",
            "Fix it; see [annotations](annotations.md).";
        InvalidConfigMap: "A ConfigMap of headers has an invalid entry.", "Fix the entry.";
        MisplacedAnnotation: "An annotation isn't read in this location, so requests are served without it.",
            "Rename or move it as the message says.";
        SnippetRefused: "A snippet is forbidden, or contains an unsupported directive.",
            "Use the suggested alternative; see [snippets](snippets.md).";
        UnknownAnnotation: "The name is unknown, so the annotation has no effect.", "Fix the spelling, or remove it.";
        UnsupportedAnnotation: "The annotation, or part of it, is not supported here.",
            "Use the suggested alternative, or remove it.";
    }
    "Hosts and paths" {
        AliasConflict: "A `server-alias` has no effect because another rule or alias already uses the name.",
            "Remove one of them.";
        BrokenRedirect: "A redirect to HTTPS leads to a port that doesn't serve the host, or to itself.",
            "Serve the host over HTTPS, and attach the redirect only to HTTP listeners.";
        CanaryConflict: "An older canary has the same path.", "Keep one canary per path.";
        CanaryOfOtherNamespace: "A canary's main Ingress is in another namespace.",
            "Move the canary to that namespace.";
        CanaryWithoutMain: "No main Ingress matches the canary's host and path.",
            "Give both the same host, path and path type.";
        ChallengeBlocked: "An HTTP-01 challenge can't reach cert-manager's solver.",
            "Fix the cause given in the message; see [cert-manager](cert-manager.md#a-challenge-is-blocked).";
        DuplicatePath: "An Ingress lists the same path twice; the first one is used.", "Remove one.";
        HostContested: "Objects in several namespaces claim the same host.",
            "Check that this is intended; see [shared hosts](shared-hosts.md).";
        HostNotOwned: "Another namespace owns the host, which limits what this object can do.",
            "Move the object to that namespace; see [shared hosts](shared-hosts.md).";
        IngressClassNotFound: "The Ingress refers to a class that doesn't exist, so it isn't served.",
            "Use this gateway's class.";
        InvalidPattern: "A path is not a valid regular expression, so it isn't served.",
            "Fix the expression. Lookaround and backreferences aren't supported.";
        LiteralPath: "A path such as `/api/*` is matched literally.", "Use the prefix `/api`, or a regular expression.";
        MissingGroup: "`rewrite-target` refers to a capture group that isn't in the path.",
            "Add the group to the path.";
        NoIngressClass: "The Ingress has no class, so it is not served.", "Set `ingressClassName`.";
        OtherIngressClass: "The Ingress's class belongs to another controller.",
            "Change the class if this gateway should serve it.";
        PassthroughDisabled: "`ssl-passthrough` has no effect, so the gateway terminates TLS.",
            "Set `enable-ssl-passthrough`.";
        PassthroughRefused: "An access rule can't be enforced with `ssl-passthrough`, so connections are closed.",
            "Remove either the rule or the annotation.";
        PassthroughWithoutRoot: "`ssl-passthrough` needs a rule with a host and the path `/`.", "Add that rule.";
        PathConflict: "An older object has the same host and path.", "Change the path or the host.";
        PathGuardedElsewhere: "A newer object in the namespace has the same host and path, and gets it because only that object has a guard.",
            "Change the path or the host, or delete one of the rules.";
        PathNormalised: "A path was converted to its canonical form.", "Write it in that form.";
        RewriteDropsPath: "`rewrite-target: /` replaces the whole path, not only the prefix.",
            "Follow the [recipe](recipes.md#rewrite); for a single path, end it with `$`.";
        PathsArePatterns: "Another Ingress turns all of the host's paths into regular expressions.",
            "Check that the paths still match only what they should.";
        RouteClosed: "The route fails closed (503) because a restriction can't be enforced.",
            "Fix the errors in the object that defines it.";
        TooManyAliasRoutes: "A host's paths multiplied by its aliases exceed the [limit](limits.md#sizes).",
            "Use fewer aliases, or a wildcard.";
    }
    "Backends" {
        BackendCaMissing: "The CA Secret for a backend or provider is missing or has no `ca.crt`.",
            "Create the Secret, or add `ca.crt` to it.";
        BackendIsGateway: "A backend points to the gateway's own address and port.",
            "Fix the backend's port, or move the gateway to a different port.";
        BackendProtocol: "Requests got 502 because the backend didn't send a valid response.",
            "Check the backend's log, and make sure `backend-protocol` matches its protocol.";
        BackendTlsFailed: "A TLS connection to a backend failed recently.", "Apply the fix given in the message.";
        BackendTimeout: "Requests got 504 because the backend exceeded a timeout.",
            "Find out why it is slow, or raise the timeout.";
        BodyTooLarge: "Requests got 413 because the body was too large.", "Raise the limit given in the message.";
        ClientAuthUsageMissing: "The client certificate for backends is missing the `clientAuth` extended key usage.",
            "Use a certificate from a private CA.";
        EndpointUnhealthy: "An endpoint is unreachable, fails its health check, hangs or is ejected.",
            "Start or fix the backend.";
        ExternalNameRefused: "An ExternalName Service or a URL points to a target that isn't allowed.",
            "Use a Service with endpoints, or another target.";
        InvalidBackend: "A rule has no valid backend.", "Fix the errors in the object that contains the rule.";
        InvalidBackendCa: "The CA for a backend or provider is invalid.", "Fix `ca.crt` in its Secret.";
        InvalidService: "A TCP or UDP service entry is invalid.", "Fix it; see [TCP and UDP](layer4.md).";
        NoAddress: "An endpoint has no valid address.", "Add an IP address.";
        NameNotResolved: "The DNS lookup for a backend fails, or the name doesn't exist.",
            "Fix the name or the DNS server.";
        NoEndpoints: "The Service has no ready endpoints, so requests get 503.",
            "Check its pods; in a folder, add an EndpointSlice or use `ExternalName`.";
        NoService: "An EndpointSlice doesn't say which Service it belongs to.",
            "Add the `kubernetes.io/service-name` label.";
        PortConflict: "A TCP or UDP service uses one of the gateway's own ports.", "Choose another port.";
        ProxyIgnored: "`PROXY` has no effect for a UDP service.", "Remove it.";
        ResourceBackend: "A `resource` backend is not supported, so requests get 404.",
            "Use a Service, or a [redirect or fixed response](rules/backends.md#rules-without-a-backend).";
        RequestsAbandoned: "Many of the host's clients recently gave up before the backend responded.",
            "Check the backend's log.";
        ResponsesSlow: "The host's backend is responding much more slowly than before.",
            "Check its load and its dependencies.";
        ServerErrors: "Many recent requests to the host failed.",
            "Find the cause on the host's status page, or in the access log.";
        ServiceNotFound: "The Service doesn't exist in the namespace.", "Create it, or fix the name.";
        ServicePortNotFound: "The Service has no such port.", "Use one of the listed ports.";
        TooManyEndpoints: "A Service port has too many endpoints.",
            "List the port earlier, or give it its own Service.";
        UnknownPort: "`$service_port` needs a port number, but the rule uses a port name.", "Use the number.";
        UnknownZone: "The replica's zone is unknown, so requests go to all zones.", "Set `zone`.";
        UnsupportedAddressType: "An EndpointSlice lists hostnames instead of IP addresses.",
            "Use a Service of type `ExternalName`.";
        UnsupportedProtocol: "A listener or backend uses a protocol that isn't supported there.",
            "Use one of the protocols in the message.";
    }
    "Access control" {
        ClientAuthConflict: "Another object configures client certificates for the host.",
            "Configure them in one object, or add `auth-tls-scope: paths`.";
        ClientCaExpired: "The `ca.crt` used to verify clients contains certificates that are expired or not yet valid.",
            "Replace them.";
        ClientCaMissing: "Client certificates can't be verified without a CA.",
            "Set `auth-tls-secret` to a Secret with `ca.crt`.";
        GeoDatabaseUnusable: "A MaxMind database is missing, corrupt or too large.",
            "Provide the [file](geoip.md), or raise the memory limit.";
        GuardExtended: "A less specific rule or a `location` takes requests for this path, and this rule's guards cover them.",
            "If those requests should be public, give them a longer path of their own.";
        GuardOutranked: "Requests bypass this access rule through another route, a rewrite, a `location` or TLS passthrough.",
            "Add the same rule there, or change that path or host.";
        GuardsNotChecked: "A host has too many paths to search them all for bypassed access rules.",
            "Check its rewrites yourself, or spread the paths over several hosts.";
        DoubtfulClaimRule: "A claim rule probably allows either no users or too many.",
            "Rewrite it as the message suggests.";
        InvalidClientCa: "The CA for client certificates is invalid.", "Fix `ca.crt` and `ca.crl`.";
        InvalidClientCredentials: "The Secret for a login is incomplete or invalid.",
            "Fix its keys; see [login](login.md).";
        InvalidSecretName: "An annotation has an invalid Secret name, or refers to a Secret in another namespace.",
            "Use a Secret in the same namespace.";
        InvalidServerSecret: "The Secret in `rate-limit-server-secret` is unusable, so each replica counts requests separately.",
            "Add a `password` key to it.";
        LimitNotShared: "An annotation for a shared rate limit has no effect.",
            "Add what the message asks for; see [rate limits](rate-limits.md).";
        LimitServerUnavailable: "The shared rate limit server isn't responding.", "Check its address and credentials.";
        NoApiKeys: "The Secret has no usable API keys.", "Add [keys](api-keys.md).";
        NoUsers: "The Secret in `auth-secret` has no usable users, so requests get 503.",
            "Add users in the format set by `auth-secret-type`.";
        ProviderUnavailable: "The token issuer or login provider is unreachable.", "Check its URL and its CA.";
        RevocationListExpired: "A CRL in `ca.crl` has expired, so client certificates from its issuer are rejected.",
            "Replace the CRL.";
        SubrequestLoop: "`auth-url` or `mirror-target` points to a route that triggers the same subrequest.",
            "Give the URL's path its own route, without that annotation.";
        SubrequestRouteIgnored: "The URL matches a newer route in another namespace. That route is ignored.",
            "If you trust that namespace, add it to `subrequest-namespaces`.";
        SubrequestToApplication: "`auth-url` points to one of the app's own public routes, so a 200 from the app lets every client in.",
            "Add a rule that sends the URL's path to the authentication service.";
        SubrequestToFixedResponse: "`auth-url` points to a fixed 2xx response, so requests get 500.",
            "Point it to the authentication service.";
        SubrequestToOtherNamespace: "The URL points to a route in another namespace.",
            "If you trust that namespace, add it to `subrequest-namespaces`.";
        SubrequestWithoutRoute: "No route serves a subrequest's URL.", "Add a rule for its path.";
        UnusableApiKeys: "Some entries in the Secret can't be used as API keys and are ignored.",
            "Replace them as the message says.";
        UnusableKeySet: "A token issuer's keys are missing or invalid.", "Fix the [key source](tokens.md#keys).";
        UnusableUsers: "Some users in the Secret are ignored.", "Use a [supported hash](annotations.md#auth-secret).";
        UnverifiedClients: "Clients with self-signed certificates are allowed.",
            "Have the backend check `ssl-client-verify`.";
    }
    "Certificates and keys" {
        AlternativeNamesMissing: "A new certificate has its name only in the subject, where browsers ignore it.",
            "Get one with subject alternative names, or [accept it](certificates.md#release-a-held-renewal).";
        AriFailed: "A certificate's renewal information (ARI) can't be fetched.", "Check the connection to its CA.";
        AwaitingCertificate: "A host keeps its current certificate until a new one is issued, or will switch to ACME unless its Secret is renewed.",
            "Nothing, unless the order fails.";
        AwaitingStaple: "A new certificate is waiting for the OCSP staple that it requires.",
            "Nothing, unless its responder fails.";
        BeginWithin: "A PEM block starts in the middle of a line.", "Start it on a new line.";
        CaConstrained: "An intermediate CA in a bundle has name or policy constraints in its chain.",
            "Nothing, unless its certificates [violate them](rules/client-certificates.md#chains).";
        CaUnusable: "A CA in a bundle is revoked or invalid, so all its certificates are rejected.",
            "Replace or remove it.";
        CaExpired: "A CA certificate for clients or backends has expired.", "Replace or remove it.";
        CaExpiring: "A CA certificate for clients, backends or the mesh expires soon.", "Add its successor.";
        CandidateExpired: "A new certificate or its chain has expired; the previous one stays in use.",
            "Provide a valid one.";
        CandidateNotYetValid: "A new certificate is not valid yet; the previous one stays in use.",
            "Wait, or check the clock.";
        CandidateRevoked: "A new certificate is revoked; the previous one stays in use.", "Provide another one.";
        CertificateExpired: "The certificate has expired.", "Renew it.";
        CertificateExpiring: "The certificate expires soon.", "Renew it.";
        CertificateInvalid: "A certificate can't be decoded.", "Replace it.";
        CertificateLoaded: "A Normal Event: a Secret that was missing or invalid is now being served.", "Nothing.";
        CertificateMissing: "There is a key, but no certificate.", "Add the certificate in PEM format.";
        CertificateNotAllowed: "A mounted certificate covers the host, but its folder is reserved for other namespaces.",
            "Use a Secret, or list the namespace in [`certificate-folders`](certificate-folders.md).";
        CertificateNotIssued: "An automatic certificate couldn't be issued.",
            "Fix the cause given in the message; see [ACME](acme.md).";
        CertificateNotYetValid: "The certificate is not valid yet.", "Check the clock, or wait.";
        CertificateRejected: "Clients have been rejecting a certificate since it replaced the previous one.",
            "[Undo the renewal](undo.md), or [fix the new certificate](troubleshooting.md#clients-reject-a-new-certificate).";
        CertificateRevoked: "The CA has revoked the certificate.", "Replace it.";
        CertificateRotated: "A Normal Event: a new certificate has replaced the previous one.", "Nothing.";
        CertificateUnknown: "The OCSP responder doesn't recognize the certificate.",
            "Check its chain, or wait if it is new.";
        ChainCompleted: "A chain works only because the gateway remembers a missing intermediate from an earlier chain.",
            "Provide the full chain.";
        CrlFailed: "The certificate can't be checked against its CRL.", "Check the connection to its CA.";
        SuccessesLost: "No request has succeeded since the host's certificate, client CAs or backends changed.",
            "Take that change back, or correct it.";
        HandshakesFail: "Many recent TLS handshakes for the host failed.",
            "Check its certificate, and which TLS versions your clients use.";
        HostConflict: "Several Secrets are listed for the same host; the message says which one is used.",
            "Remove one of the entries.";
        FallbackNotKept: "A new replica wouldn't serve the previous certificate or remembered intermediate that this one is using.",
            "Fix the certificate before the next rollout, or let the gateway [store a fallback](certificates.md#replicas).";
        FallbackNotRemoved: "A copy of a previous key is still in the cluster, although its hold has ended.",
            "Allow the gateway to patch the Secret that holds the copy, or delete that Secret.";
        HostMismatch: "The certificate doesn't cover the host.", "Use a certificate that includes this hostname.";
        MountedFileWorse: "A hostname worked with an earlier replica's mounted files, but doesn't with this replica's.",
            "Fix the file, or [accept it](certificate-folders.md#a-bad-renewal).";
        CrlDownloadFailed: "A CRL from `portcullis.dev/crl-urls` can't be downloaded or used.",
            "Fix the cause given in the message before the previous CRL expires.";
        CrlScoped: "A CA's CRLs cover only certificates that list the same distribution point.",
            "If the CA's certificates don't list it, issue a CRL without an issuing distribution point.";
        CrlUnused: "A CRL isn't signed by its CA, isn't valid yet, or is of an unsupported type.",
            "Replace or remove it.";
        IssuerCrlMissing: "No CRL covers an intermediate CA in a bundle.", "Add the CRL from that CA's issuer.";
        MisplacedCrl: "A CRL is in a file of its own, where it has no effect.",
            "Append it to its CA's file, or put both into a Secret.";
        NoCipherSuite: "No TLS 1.2 cipher suite in `ssl-ciphers` works with a host's certificates.",
            "Add a suite for their key type.";
        PinnedCertificate: "A certificate in a bundle is not a CA, so it vouches only for itself.",
            "If it has signed other certificates, reissue it with `CA:TRUE`.";
        CrlExpired: "A CRL for clients, backends or the mesh has expired.", "Store a newer one.";
        CrlExpiring: "A CRL for clients, backends or the mesh expires soon.", "Store a newer one.";
        KeyTypeLost: "A new certificate has a different key type from the previous one.",
            "Add a certificate of the old type if clients need it, or [accept it](certificates.md#release-a-held-renewal).";
        Precertificate: "The certificate is a precertificate, meant only for Certificate Transparency logs.",
            "Get the final certificate from its CA.";
        InvalidChain: "A new chain fails verification, either on its own or against its `ca.crt`; the previous one stays in use.",
            "Provide the CA's current chain, and put the CA's root in `ca.crt`.";
        PublicTrustLost: "A new certificate is not publicly trusted, unlike the previous one, which stays in use.",
            "Restore a public certificate, or [accept it](certificates.md#release-a-held-renewal).";
        RejectionUnmatched: "`reject-certificate` or `reject-certificates` names no certificate that is in use.",
            "Use [`portcullis certs undo`](undo.md), or remove the value.";
        RenewalRejected: "An operator has [rejected a renewal](undo.md). The previous certificate is in use, if this replica has it.",
            "Provide a certificate that clients accept.";
        RootExpiring: "The private root of a served chain expires before the leaf, and has expired or will soon.",
            "Renew the root, distribute it to clients, and update it in `ca.crt` or the chain.";
        RootChanged: "A new certificate chains to a different root, which isn't publicly trusted.",
            "Restore the previous CA, or [accept it](certificates.md#release-a-held-renewal).";
        SelfSignedCertificate: "A new certificate is self-signed, but the previous one was issued by a CA.",
            "Replace it, or [accept it](certificates.md#release-a-held-renewal).";
        ServerAuthUsageMissing: "A certificate is missing the `serverAuth` extended key usage.",
            "Get a server certificate.";
        StagingCertificate: "A certificate comes from a public CA's staging environment.",
            "Order it from the production directory, or [accept it](certificates.md#release-a-held-renewal).";
        TemporaryCertificate: "The certificate is cert-manager's temporary placeholder.",
            "Find out why the order isn't completing.";
        IntermediateMissing: "The chain is missing an intermediate certificate.", "Append it to the certificate.";
        InvalidTicketKey: "A session ticket key is invalid, so it's ignored.", "Generate it with `portcullis tickets`.";
        IssuerUnavailable: "The issuer of automatic certificates isn't working.", "Fix the cause given in the message.";
        KeyAmongCertificates: "The certificate field also contains a private key.", "Remove the key from it.";
        KeyEncrypted: "The private key is protected by a passphrase.",
            "Remove the passphrase with `openssl pkey -in OLD.key -out NEW.key`.";
        KeyInvalid: "The private key can't be decoded.", "Replace it.";
        KeyMismatch: "The private key doesn't match the certificate.", "Provide the matching pair.";
        KeyMissing: "There is a certificate, but no private key.",
            "To serve it, add the key in PEM format. A [CA file](rules/client-certificates.md#ca-files) doesn't need a key.";
        KeyPairMissing: "The Secret has neither `tls.crt` nor `tls.key`.", "Add both.";
        KeyTooLarge: "The RSA key has more than 4096 bits.", "Use a smaller key.";
        KeyUnsupported: "The key type or format is not supported.", "Convert or replace it as the message says.";
        MustStapleUnstapled: "The certificate requires an OCSP staple, but has none.",
            "Check its responder; see [OCSP](ocsp.md).";
        NamesIgnored: "Invalid names in the certificate are ignored.",
            "Reissue the certificate if you need those names.";
        NoCertificate: "No certificate covers the host.", "Provide one; see [certificates](certificates.md).";
        NoTicketKeys: "The Secret has no valid session ticket key.", "Generate one with `portcullis tickets`.";
        OcspFailed: "No OCSP response could be fetched.", "Check the connection to the responder; see [OCSP](ocsp.md).";
        OcspIssuerUnknown: "There is no OCSP staple because the issuer is missing from the chain.",
            "Append the issuer's certificate.";
        PemInvalid: "The PEM text is malformed.", "Fix the line given in the message.";
        RenewalMissed: "A certificate wasn't renewed in time, so clients get a [spare](spare-certificates.md).",
            "Repair the tool that renews it. The new certificate is served as soon as it arrives.";
        RenewalOverdue: "The renewal time that the CA requested has passed.",
            "Renew the certificate, and check its ACME client.";
        RevocationAnnounced: "The CA has revoked the certificate, or is about to.", "Replace it now.";
        SecondKey: "There is more than one private key.", "Remove the others.";
        SecretNotFound: "A Secret doesn't exist in the namespace.", "Create it, or fix the name.";
        SecretNotGranted: "The namespace hasn't granted the gateway access to a Secret.",
            "Run the command in the message; see [Secrets by grant](secret-grants.md).";
        TlsHostWithoutRule: "A host in `spec.tls` has no rule.", "Add a rule, or remove the host.";
        TlsIgnored: "The rules have no host, so the Secret in `spec.tls` is not used.", "Add a host.";
        TlsNotRequested: "The local CA is enabled, but the Ingress has no `spec.tls`.", "List the host there.";
        TooManyCertificates: "The chain has too many certificates.", "Keep only the leaf and its intermediates.";
        TooManyNames: "The certificate has too many names.", "Split it.";
        TooManyTicketKeys: "The Secret has more than 16 session ticket keys.", "Remove the oldest.";
        UnrelatedCertificate: "A certificate is not part of the chain.", "Replace it with the issuer that the chain lacks, or else remove it.";
        WeakKey: "The RSA key has fewer than 2048 bits.", "Use a larger key.";
        WrongSecretType: "The session ticket key Secret has the wrong type.",
            "Use `portcullis.dev/session-ticket-keys`.";
    }
    "Gateway API" {
        AddressNotAssigned: "The Gateway has no address yet.", "Check its Service and the load balancer.";
        AddressNotUsable: "A Gateway can't get the address or load balancer that it requests.",
            "Set `gateway-addresses: service`, or fix the field or annotation given in the message.";
        BackendNotFound: "A `backendRef` points to a Service or port that doesn't exist.",
            "Create it, or fix the reference.";
        ConfigurationChanged: "This condition reports that clients without a valid certificate are allowed.",
            "Have the backends check `ssl-client-verify`.";
        Conflicted: "An older BackendTLSPolicy applies to the Service.", "Remove one.";
        HostnameConflict: "Another listener has the same port and hostname.", "Change one of them.";
        HostOfIngress: "An Ingress already serves one of the route's hostnames.",
            "Remove the Ingress, or set `prefer-gateway-api` on it.";
        IneffectiveFilter: "A filter, or part of it, has no effect.", "Change it as the message says.";
        Invalid: "The object, or one of its listeners, is invalid.", "Fix the error given in the message.";
        InvalidCACertificateKind: "A CA reference has an unsupported kind.", "Refer to a ConfigMap or a Secret.";
        InvalidCACertificateRef: "A CA reference can't be resolved.", "Refer to an object with a valid `ca.crt`.";
        InvalidCertificateRef: "A listener's certificate is missing or invalid.",
            "Fix `certificateRefs` or its Secret.";
        InvalidClientCertificateRef: "The client certificate for backends is missing or invalid.",
            "Fix the reference or its Secret.";
        InvalidKind: "A reference has an unsupported group or kind.", "Fix the reference.";
        InvalidParameters: "`parametersRef` is not supported.", "Remove it.";
        InvalidRouteKinds: "A listener allows route kinds that its protocol can't serve.", "Fix `allowedRoutes.kinds`.";
        ListenersNotValid: "Some of the object's listeners are not accepted.", "Fix their errors.";
        NoMatchingListenerHostname: "No listener has a hostname in common with the route.", "Fix the hostnames.";
        NoMatchingParent: "No listener matches the reference's `sectionName` and port.", "Fix `parentRefs`.";
        NotAllowed: "The Gateway doesn't allow ListenerSets from this namespace.", "Change its `allowedListeners`.";
        NotAllowedByListeners: "No listener allows this kind of route from this namespace.", "Change `allowedRoutes`.";
        NoValidCACertificate: "None of the CA references is usable.", "Refer to an object with a valid `ca.crt`.";
        OverlappingHostnames: "The hostnames of two TLS listeners overlap, so some requests get 421.",
            "Use distinct hostnames, or accept that clients reconnect.";
        ParentNotAccepted: "A ListenerSet's parent Gateway is not accepted.", "Fix the Gateway's errors.";
        ParentNotServed: "A route misspells its Gateway or omits its namespace, or is in a folder and refers to a Gateway that is missing or belongs to another controller.",
            "Fix `parentRefs`, or add the Gateway and its GatewayClass.";
        Pending: "The object is not programmed yet.", "Wait.";
        PortUnavailable: "A port can't be opened.", "Free it, or choose another.";
        ProtocolConflict: "Another listener uses a different protocol on the same port.", "Change one of the ports.";
        RefNotPermitted: "A reference to another namespace is not allowed.", "Add a ReferenceGrant there.";
        RouteNotReached: "A route isn't attached to the most specific listener for its host, which gets all of the host's requests.",
            "Add that listener to `parentRefs`, or change the listener's hostname.";
        ServiceNotWritten: "The Services for Gateways can't be updated.", "Check the RBAC rules.";
        TargetNotFound: "A policy's target doesn't exist.", "Fix `targetRefs`.";
        UnenforcedGuard: "A guard isn't attached to anything that is served, so the requests it should protect go to other routes or listeners.",
            "Fix the class, parent or port; see [unenforced guards](unenforced-guards.md).";
        UnenforcedPolicy: "A policy is not enforced. If it restricts access, its requests get 503.",
            "Replace it as the message says; see [unenforced guards](unenforced-guards.md).";
        UnsupportedAddress: "The address type is not supported.", "Use `IPAddress`.";
        UnsupportedValue: "A field or value is not supported, so anything it might restrict fails closed.",
            "Fix or remove it; see [Gateway API](gateway-api.md).";
    }
    "Mesh" {
        ConflictingFields: "A rule combines mutually exclusive fields.", "Remove one.";
        ConflictingTargets: "A policy has more than one of `selector`, `targetRef` and `targetRefs`.", "Keep one.";
        EdgeIdentityShared: "`mesh-edge-certificate` has the same identity as the waypoint, so it isn't used.",
            "Use a certificate for a different ServiceAccount.";
        EmptyList: "A list in a policy is empty.", "Add an item, or remove the field.";
        EmptyMatch: "A source, operation or condition has no values.", "Add one, or remove it.";
        HboneCertificateMissing: "`hbone-port` is set without a certificate.", "Set `hbone-certificate`.";
        ImpossiblePrincipal: "A policy denies a principal that no client can have, so the gateway denies all that the rule could cover.",
            "Write `TRUST-DOMAIN/ns/NAMESPACE/sa/NAME`, with `*` only at its start or end.";
        IngressBypassesWaypoint: "Ingresses can't use another implementation's waypoint, so their requests get 403, or bypass it with `ingress-nginx-behavior` or without `strict-guards`.",
            "Restrict them with annotations, then change the label.";
        InvalidAction: "A policy's action is unknown.", "Use `ALLOW`, `DENY`, `AUDIT` or `CUSTOM`.";
        InvalidAuthorization: "A compiled policy is invalid.", "Regenerate it; see [policies](policy.md).";
        InvalidMode: "The mTLS mode is unknown.", "Use `UNSET`, `DISABLE`, `PERMISSIVE` or `STRICT`.";
        InvalidPolicyKey: "A pod refers to a policy in the wrong format, so its connections are denied.",
            "Write `NAMESPACE/NAME`.";
        InvalidPrincipal: "A principal is invalid.", "Fix it; see [policies](policy.md).";
        InvalidProvider: "`provider` doesn't match the action.", "Set it for `CUSTOM` only.";
        InvalidSelector: "A selector has an empty key or a wildcard.", "Fix its labels.";
        InvalidServiceAccount: "An entry in `serviceAccounts` is invalid.", "Fix it; see [policies](policy.md).";
        InvalidTrustBundle: "The mesh root certificates are invalid.", "Replace them.";
        InvalidWaypoint: "A waypoint's Gateway can't be used.", "Fix it; see [waypoint](waypoint.md).";
        LastGoodStays: "A policy is invalid; its last good version stays in effect.", "Fix its errors.";
        LeftOut: "A compiled policy with an invalid scope or selector is ignored.", "Fix that field.";
        NameTaken: "Another policy already uses this name.", "Rename it.";
        NodeLagging: "A ztunnel is disconnected or not responding, so it may be enforcing outdated policies.",
            "Check its log; see [ztunnel](ztunnel.md#if-it-fails).";
        NodeRejected: "A ztunnel has rejected a resource.", "Check its version; see [ztunnel](ztunnel.md#if-it-fails).";
        NoIdentity: "The gateway's certificate has no SPIFFE ID.", "Use a certificate from the workload CA.";
        NoRules: "A `DENY` policy has no rules, so it has no effect.", "Add a rule, or remove it.";
        NotSentToNodes: "Sidecars, ServiceEntries and WorkloadEntries have no effect without istiod.",
            "Remove them, or keep istiod.";
        NotTransportPolicy: "The policy applies only at a waypoint, and to its gateway's routes.", "Allow connections to the pods [only from the waypoint](waypoint.md#setup).";
        Outranked: "An older PeerAuthentication applies to the same workloads.", "Merge them.";
        PodCertificatesUnavailable: "Pod certificates can't be signed.",
            "Fix the cause given in the message; see [pod certificates](pod-certificates.md).";
        PolicyDenies: "A policy denies the gateway's clients access to a backend.", "Allow them in the policy.";
        PolicyNotFound: "A pod refers to a policy that doesn't exist, so connections are denied.",
            "Create it, or fix the name.";
        PublicHostsClosed: "Clients on the public ports get 403 because of `STRICT` mTLS.",
            "Set `mesh-edge-certificate`; see [mesh](mesh.md#from-permissive-to-strict).";
        RootExpired: "Expired mesh root certificates are ignored.", "Remove or replace them.";
        SelectorIgnored: "A selector in the root namespace is not supported, so the object is ignored.",
            "Move the object to the same namespace as its workloads.";
        SelectorRequired: "`portLevelMtls` needs a selector.", "Add one.";
        TooManyPorts: "The HBONE port serves only the first ports of the Service.", "Split the Service.";
        TrustBundleNotFound: "The mesh has no root certificates.", "Provide them; see [mesh](mesh.md).";
        UnknownKey: "A condition's key is unknown.", "Fix it; see [policies](policy.md).";
        WaypointCanaryIgnored: "A Service uses one of this gateway's waypoints as a canary, which is not supported.",
            "Remove the label, and switch with `istio.io/use-waypoint`.";
        WaypointNotAllowed: "The waypoint doesn't allow this namespace.", "Add it to `allowedRoutes`.";
        WaypointUnavailable: "A Service refers to a waypoint that the gateway doesn't provide, so ztunnel blocks traffic to the Service.",
            "Fix the Gateway or the label; see [waypoint](waypoint.md).";
        WorkloadCaDown: "The workload CA is not running.", "Fix the cause given in the message; see [CA](ca.md).";
        WorkloadCaLeaseUnavailable: "Leader election for the workload CA is failing.",
            "Check the RBAC rules for Leases.";
        WorkloadCaRootUnavailable: "The workload CA has no usable root.",
            "Fix the cause given in the message; see [CA](ca.md).";
        WorkloadCaTrustOutdated: "One of the workload CA's CRLs is expired or missing, or the CA's files don't include a published root.",
            "Update its files; see [trust](ca-trust.md).";
        WorkloadCaWaiting: "The workload CA has no signing certificate for the published roots.",
            "[Restore it](ca-trust.md#backup-and-restore).";
    }
    "Settings and operation" {
        AddressNotPublished: "No address is published in the Ingress status.",
            "Check `publish-service` and its load balancer.";
        BackendLimit: "Requests were rejected because their backend had too many in flight.",
            "Check whether the backend is hanging.";
        ClockWrong: "The system clock disagrees with the API server's clock, or with the elapsed time that the gateway has measured.",
            "Fix it; see [a wrong clock](rules/operations.md#a-wrong-clock).";
        CompressionSkipped: "Responses were sent without compression to save memory.",
            "Raise the memory limit, or add replicas.";
        ConditionsForbidden: "The gateway can't write policy status.", "Check the RBAC rules.";
        DoubtfulSetting: "A setting is valid, but probably not what you meant.",
            "Read the message, and check the value.";
        EventsForbidden: "The gateway can't write Events.", "Check the RBAC rules.";
        GenerationCrashed: "The gateway crashed recently and was restarted.",
            "Check the log around that time, and the memory limit.";
        Http3Unavailable: "HTTP/3 is unavailable or degraded.",
            "Fix the cause given in the message; see [HTTP/3](http3.md).";
        InvalidSetting: "A setting has an invalid value.", "Fix it; see [settings](settings.md).";
        InvalidTlsSettings: "The TLS settings can't be applied; the previous ones stay in use.",
            "Fix the protocols and ciphers.";
        KindNotFound: "The API server doesn't serve a resource kind yet.", "Install its CRD if you use that kind.";
        MemoryLimit: "The gateway shed load at its memory limit.", "Raise `memory-limit`, or add replicas.";
        MirrorSkipped: "Some requests weren't mirrored because of high load.", "Check whether the mirror is slow.";
        NoLease: "Leader election is failing, so status and Events aren't written.", "Check the RBAC rules for Leases.";
        NotWatched: "A folder or resource kind isn't being watched, so changes arrive late or not at all.",
            "Check the inotify limits, or the API server and RBAC rules.";
        RequestBufferFull: "Requests were rejected because there was no room to buffer their bodies.",
            "Raise `request-buffer-limit`.";
        RestartPending: "A changed setting won't take effect until the next generation starts.",
            "Run `portcullis restart`.";
        SeenLate: "Too many objects need their own watch, so this one is polled instead.",
            "Refer to fewer objects, or accept the delay.";
        SettingsRejected: "The new settings were rejected; the last good ones stay in effect.",
            "Fix the error given in the message.";
        SettingWithoutEffect: "A setting has no effect here.", "Remove it.";
        StaleObjects: "The gateway is using objects from its on-disk cache.", "Check the connection to the API server.";
        StateNotStored: "A write to the state directory failed and is being retried.",
            "Free up space, or fix the permissions; see [stored state](rules/operations.md#stored-state).";
        StatusContested: "Another controller keeps overwriting the status.",
            "Make sure only one controller serves the class.";
        StatusForbidden: "The gateway can't write object status.", "Check the RBAC rules.";
        StatusRefused: "The API server rejects a status update.", "Check that your CRD version is supported.";
        UnenforcedRestriction: "A setting that restricts access is not supported, so no new gateway or pod starts.",
            "Fix or remove it; see [unusable restrictions](rules/failures.md#unusable-restrictions).";
        UnknownSetting: "The setting name is unknown.", "Fix the spelling.";
        UnsupportedSetting: "A setting, or part of it, is not supported.",
            "Use the suggested alternative, or remove it.";
        UntrustedProxy: "There seems to be a load balancer in front of the gateway, but it isn't trusted.",
            "Set `proxy-real-ip-cidr` and `use-forwarded-headers`.";
    }
    "Only from `portcullis check`, `portcullis migrate` and `portcullis policy`" {
        BackendNotTried: "None of a TLS backend's endpoints accepts a connection from this machine.",
            "Run the command in the cluster.";
        BackendTlsWorks: "The handshake with a backend works.", "Nothing.";
        ChangedByUpgrade: "Version 0.7 handles some requests for these routes differently.",
            "If you rely on that, make the change that the message names.";
        CipherGroups: "A group in `ssl-ciphers` includes unsupported cipher suites.",
            "Use `--access-log` to count the clients that use them.";
        ClientsSupported: "All clients in the access log use a supported TLS version and cipher suite.", "Nothing.";
        ClientsUnsupported: "Some clients in the access log use an unsupported TLS version or cipher suite.",
            "See [old peers](old-peers.md).";
        ExclusiveValue: "The two controllers can't use this value at the same time, so it's left out.",
            "Set it after you remove ingress-nginx.";
        MissingName: "A policy has no name, so it's ignored.", "Add `metadata.name`.";
        NotAPolicy: "Objects that aren't policies are ignored.", "Nothing.";
        ReplacedSelector: "A selector that matched the ingress-nginx pods now matches the new pods.", "Nothing.";
        TemplateNotExpanded: "A value contains a template that only Helm can expand.", "Check the result yourself.";
        UnknownVersion: "A policy's `apiVersion` is unknown.", "Use `security.istio.io/v1`.";
        UnsupportedFlag: "One of the controller's flags would prevent the gateway from starting.", "Fix or remove it.";
    }
}
