# Values of the chart of ingress-nginx that have no effect here, each with what is missing; empty where nothing is.
controller:
  allowSnippetAnnotations: ""
  autoscalingTemplate: autoscaling by resources is in controller.autoscaling
  configMapNamespace: the ConfigMap is in the namespace of the release
  containerName: ""
  customTemplate: there is no configuration of nginx
  disableLeaderElection: ""
  electionTTL: ""
  enableAnnotationValidations: ""
  enableMimalloc: ""
  extraModules: there are no modules of nginx
  healthCheckHost: ""
  healthCheckPath: ""
  hostname: the pods have the default host name
  keda: autoscaling by resources is in controller.autoscaling
  maxmindLicenseKey: there is no GeoIP database
  name: ""
  progressDeadlineSeconds: the default of Kubernetes applies
  resizePolicy: the default of Kubernetes applies
  shareProcessNamespace: each container has its own processes
  sysctls: list them in controller.podSecurityContext.sysctls
  tcp: ""
  udp: ""
  unhealthyPodEvictionPolicy: the default of Kubernetes applies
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
  livenessProbe:
    httpGet: ""
    initialDelaySeconds: ""
    successThreshold: ""
  readinessProbe:
    httpGet: ""
    initialDelaySeconds: ""
    successThreshold: ""
  metrics:
    portName: ""
    service:
      externalIPs: the Service for metrics has only a cluster IP
      loadBalancerSourceRanges: the Service for metrics has only a cluster IP
      type: ""
    serviceMonitor:
      annotations: the ServiceMonitor has no annotations
      labelLimit: the default of Prometheus applies
      labelNameLengthLimit: the default of Prometheus applies
      labelValueLengthLimit: the default of Prometheus applies
      namespaceSelector: ""
      sampleLimit: the default of Prometheus applies
      scrapeTimeout: the default of Prometheus applies
      targetLabels: use controller.metrics.serviceMonitor.relabelings
      targetLimit: the default of Prometheus applies
    prometheusRule:
      annotations: the PrometheusRule has no annotations
  service:
    appProtocol: ""
    clusterIPs: set controller.service.clusterIP
    internal:
      appProtocol: ""
      clusterIPs: set controller.service.internal.clusterIP
      trafficDistribution: pods of all zones get connections
    trafficDistribution: pods of all zones get connections
defaultBackend:
  autoscaling: set defaultBackend.replicaCount
  containerSecurityContext: set the user in defaultBackend.image.runAsUser
  labels: use commonLabels or defaultBackend.podLabels
  livenessProbe: ""
  minAvailable: ""
  minReadySeconds: the default of Kubernetes applies
  networkPolicy: the default backend has no NetworkPolicy
  podSecurityContext: set the user in defaultBackend.image.runAsUser
  readinessProbe: ""
  runtimeClassName: the default of Kubernetes applies
  service: ""
  unhealthyPodEvictionPolicy: ""
  updateStrategy: the default of Kubernetes applies
  image:
    allowPrivilegeEscalation: ""
    readOnlyRootFilesystem: ""
    runAsGroup: ""
    runAsNonRoot: ""
    seccompProfile: ""
  name: ""
  serviceAccount: ""
dhParam: ""
namespaceOverride: name the namespace with --namespace
rbac:
  scope: ""
