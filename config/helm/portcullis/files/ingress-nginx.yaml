# Values of the chart of ingress-nginx that have no effect here, each with what is missing; empty where nothing is.
controller:
  allowSnippetAnnotations: ""
  configMapNamespace: the ConfigMap is in the namespace of the release
  customTemplate: there is no configuration of nginx
  disableLeaderElection: ""
  electionTTL: ""
  enableAnnotationValidations: ""
  enableMimalloc: ""
  extraModules: there are no modules of nginx
  healthCheckPath: ""
  maxmindLicenseKey: the gateway downloads no database; mount the files, see docs/geoip.md
  name: ""
  tcp:
    configMapNamespace: the ConfigMap is in the namespace of the release
  udp:
    configMapNamespace: the ConfigMap is in the namespace of the release
  admissionWebhooks:
    certManager: ""
    certificate: ""
    createSecretJob: ""
    extraEnvs: ""
    key: ""
    name: ""
    patch: ""
    patchWebhookJob: ""
  image:
    allowPrivilegeEscalation: ""
    chroot: ""
    digestChroot: ""
    readOnlyRootFilesystem: ""
    runAsNonRoot: ""
  keda:
    apiVersion: ""
defaultBackend:
  name: ""
dhParam: ""
