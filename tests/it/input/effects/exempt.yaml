# The reasons without a row in tables/, by why they have none. Paths name the tests of that subject, below tests/.

Requests are served as usual:
  [MoreFindings, Unsteady, UnusedFile, ProxyIgnored, InvalidServerSecret, LimitServerUnavailable, AriFailed, CaExpiring,
   CrlExpiring, CertificateUnknown, CrlFailed, CrlDownloadFailed, OcspFailed, OcspIssuerUnknown, RenewalOverdue,
   RenewalMissed, RevocationAnnounced, NamesIgnored, FallbackNotKept, InvalidTicketKey, NoTicketKeys, TooManyTicketKeys, WrongSecretType,
   DoubtfulSetting, SettingWithoutEffect, UnsupportedSetting, StateNotStored]

No effect is stated, because it depends on the client or the backend:
  [BackendIsGateway, ClientAuthUsageMissing, DoubtfulClaimRule, CaConstrained, CaUnusable, CaExpired, CrlExpired, CrlScoped,
   CrlUnused, IssuerCrlMissing, PinnedCertificate, MustStapleUnstapled, NoCipherSuite, Http3Unavailable]

Observed in traffic or in the process, and not found in the configuration (it/verdicts.rs, it/overload.rs):
  [BackendProtocol, BackendTlsFailed, BackendTimeout, BodyTooLarge, EndpointUnhealthy, NameNotResolved, RequestsAbandoned,
   ResponsesSlow, ServerErrors, ProviderUnavailable, CertificateRejected, HandshakesFail, BackendLimit, CompressionSkipped,
   MemoryLimit, MirrorSkipped, RequestBufferFull, UntrustedProxy, ClockWrong, GenerationCrashed, SuccessesLost]

Found by the monitor, which follows a client (it/properties/truth.rs):
  [BrokenRedirect, RouteNotReached]

The monitor's words for a failure without a diagnostic (it/verdicts.rs):
  [RouteClosed, InvalidBackend, NoCertificate, PolicyDenies]

Conditions that are a notice, or that accompany the reason of a row:
  [ConfigurationChanged, OverlappingHostnames, Pending, InvalidCACertificateKind, InvalidCACertificateRef]

Only from a command:
  [BackendNotTried, BackendTlsWorks, ChangedByUpgrade, CipherGroups, ClientsSupported, ClientsUnsupported, ExclusiveValue, MissingName,
   NotAPolicy, ReplacedSelector, TemplateNotExpanded, UnknownVersion, UnsupportedFlag]

Needs a cluster, and changes no request:
  [UnknownZone, CertificateLoaded, CertificateRotated, FallbackNotRemoved, AddressNotAssigned, ServiceNotWritten,
   AddressNotPublished, ConditionsForbidden, EventsForbidden, KindNotFound, NoLease, SeenLate, StatusContested,
   StatusForbidden, StatusRefused, UnknownSetting]
Needs a cluster, because a folder serves an Ingress without a class: [NoIngressClass]
Needs a cluster, because a folder with an invalid policy is refused: [LastGoodStays, LeftOut]
Needs a cluster (cluster/grants.rs): [SecretNotGranted]
Needs a cluster (cluster/certificate_folders.rs): [CertificateNotAllowed, MountedFileWorse]
Needs a cluster (cluster/outage.rs, cluster/object_cache.rs): [NotWatched, StaleObjects]

Is about ztunnel, not the gateway's requests (cluster/xds):
  [NodeLagging, NodeRejected, NotSentToNodes, WaypointUnavailable]

Needs a client of the mesh ports (it/mesh):
  [EdgeIdentityShared, HboneCertificateMissing, Invalid, InvalidTrustBundle, InvalidWaypoint, NoIdentity, RootExpired,
   TooManyPorts, TrustBundleNotFound, WaypointCanaryIgnored, WaypointNotAllowed]
Needs a client of the workload CA (it/inner_ca.rs, cluster/ca):
  [PodCertificatesUnavailable, WorkloadCaDown, WorkloadCaLeaseUnavailable, WorkloadCaRootUnavailable,
   WorkloadCaTrustOutdated, WorkloadCaWaiting]
Needs an issuer that has worked (it/acme/names.rs): [IssuerUnavailable]
Needs a CRL within two seconds, which a shared gateway can miss (it/gate.rs): [CandidateRevoked]
Needs chains that OpenSSL judges (it/gate/verification.rs): [InvalidChain, PublicTrustLost, RootExpiring]
Needs the serial number of a renewal (it/gate/undo.rs): [RenewalRejected, RejectionUnmatched]
Needs hundreds of paths (crates/audit/src/tests/bypasses.rs): [GuardsNotChecked]
Accompanies each row with the effect `refused`: [FolderRefused]
Needs a crash (it/crashes.rs): [RefusedAfterCrash]
Needs a folder that disappears (it/directory.rs): [Unreadable]
Needs a folder beside the manifests (it/routes/files.rs): [FolderUnusable]

Needs more than text in a folder (it/effects/files.rs): [NoManifests, NotAFile, NotAManifest, NotUtf8]
The loader refuses such settings first (it/effects/files.rs): [InvalidTlsSettings]
