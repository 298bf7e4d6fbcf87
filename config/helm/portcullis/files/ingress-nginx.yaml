# Values of the chart of ingress-nginx that have no effect here, each with what is missing; empty where nothing is.
controller:
  allowSnippetAnnotations: ""
  autoscalingTemplate: autoscaling by resources is in controller.autoscaling
  configMapNamespace: the ConfigMap is in the namespace of the release
  containerName: ""
  containerSecurityContext: ""
  customTemplate: there is no configuration of nginx
  disableLeaderElection: ""
  electionTTL: ""
  enableAnnotationValidations: ""
  enableMimalloc: ""
  enableTopologyAwareRouting: endpoints of all zones get requests
  extraModules: there are no modules of nginx
  healthCheckHost: ""
  healthCheckPath: ""
  hostname: ""
  keda: autoscaling by resources is in controller.autoscaling
  lifecycle: ""
  maxmindLicenseKey: there is no GeoIP database
  name: ""
  progressDeadlineSeconds: ""
  resizePolicy: ""
  shareProcessNamespace: ""
  sysctls: set them for the nodes
  tcp: ""
  udp: ""
  unhealthyPodEvictionPolicy: ""
  admissionWebhooks:
    certManager: ""
    certificate: ""
    createSecretJob: ""
    extraEnvs: ""
    key: ""
    labels: ""
    name: ""
    patch: ""
    patchWebhookJob: ""
    service: ""
  image:
    allowPrivilegeEscalation: ""
    chroot: ""
    digestChroot: ""
    readOnlyRootFilesystem: ""
    runAsNonRoot: ""
    seccompProfile: ""
  ingressClassResource:
    aliases: create an IngressClass for each other name
  metrics:
    portName: ""
    service:
      externalIPs: ""
      loadBalancerSourceRanges: ""
      type: ""
    serviceMonitor:
      annotations: ""
      labelLimit: ""
      labelNameLengthLimit: ""
      labelValueLengthLimit: ""
      namespaceSelector: ""
      sampleLimit: ""
      scrapeTimeout: ""
      targetLabels: ""
      targetLimit: ""
    prometheusRule:
      annotations: ""
  service:
    appProtocol: ""
    clusterIPs: ""
    internal:
      appProtocol: ""
      clusterIPs: ""
      trafficDistribution: ""
    trafficDistribution: ""
defaultBackend:
  autoscaling: set defaultBackend.replicaCount
  image:
    allowPrivilegeEscalation: ""
    readOnlyRootFilesystem: ""
    runAsNonRoot: ""
    seccompProfile: ""
  name: ""
  serviceAccount: ""
dhParam: ""
namespaceOverride: name the namespace with --namespace
rbac:
  scope: ""
