# Generated from config/helm/portcullis/values.yaml by `cargo xtask generate copies`. Do not edit.
# Values have the same names as in the chart of ingress-nginx, so its values files work with this chart. The notes
# after the installation list unknown and unsupported values.
#
# Templates such as {{ .Release.Name }} are expanded where that chart expands them: in config, tcp, udp, annotations of
# the Services for clients, affinity, topologySpreadConstraints, hostAliases, extraInitContainers, and extraVolumes of
# defaultBackend.

nameOverride: ""
fullnameOverride: ""
# Default: the namespace of the release.
namespaceOverride: ""
# Set by ingress-nginx.yaml. Where the same values have another effect in the chart of ingress-nginx, they have that
# effect: see docs/migrating-from-ingress-nginx.md.
ingressNginxDefaults: false
# Registry for all images, without a trailing slash.
global:
  image:
    registry: ""

commonLabels: {}
imagePullSecrets: []
revisionHistoryLimit: 3

controller:
  image:
    registry: ""
    image: portcullis
    # Replaces registry and image.
    repository: ""
    # Default: the appVersion of the chart.
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent
    # With null, the cluster or the image selects them. On OpenShift, 65532 counts as null.
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile: null
  containerName: controller

  # Deployment or DaemonSet.
  kind: Deployment
  replicaCount: 2
  # Ports of the process. Ports below 1024 add the capability NET_BIND_SERVICE. Further entries only declare a port,
  # such as that of the setting redirect-port.
  containerPort:
    http: 8080
    https: 8443
  # For these four, see docs/bare-metal.md.
  hostNetwork: false
  # With hostNetwork, a new pod serves on the ports of the node before the old one stops.
  sharePorts: false
  # Serves the admin API to other hosts also with hostNetwork, and where metrics are exposed.
  remoteAdmin: false
  hostPort:
    enabled: false
    ports:
      http: 80
      https: 443
  dnsPolicy: ClusterFirst
  # With hostNetwork, the address of the admin port and the default host of the probes. Default: all addresses.
  healthCheckHost: ""

  # Settings: see docs/settings.md. ConfigMap keys of ingress-nginx with the same meaning have the same name.
  config: {}
  configAnnotations: {}
  tcp: { annotations: {} }
  udp: { annotations: {} }
  # Headers for all responses, and for all requests to backends.
  addHeaders: {}
  proxySetHeaders: {}

  # Served value of the annotation kubernetes.io/ingress.class. Default: ingressClassResource.name.
  ingressClass: ""
  # Serves an IngressClass with this name regardless of its controller.
  ingressClassByName: false
  # Serves Ingresses without a class, even if the IngressClass is not the default.
  watchIngressWithoutClass: false
  ingressClassResource:
    enabled: true
    name: portcullis
    default: false
    # Default: that of the class if it exists. Otherwise portcullis.dev/ingress-controller, followed by -NAME unless the
    # name is portcullis, so that two releases do not serve each other's Ingresses.
    controllerValue: ""
    annotations: {}
    parameters: {}
    # Names of further classes with the same controller.
    aliases: []

  # GatewayClass, created if the cluster has the Gateway API, and never deleted. The setting gateway-controller is its
  # controller name, by default portcullis.dev/gateway-controller with the same rules as for controllerValue.
  gatewayClassResource:
    enabled: true
    name: portcullis
    annotations: {}

  # Name of the Lease for leader election. Default: the release name with -leader.
  electionID: ""

  publishService:
    enabled: true
    # Another Service, as namespace/name.
    pathOverride: ""
  # Publishes internal instead of external node addresses, if publishService is disabled.
  reportNodeInternalIp: false
  # Prefers the endpoints that EndpointSlices assign to the zone of a pod: see docs/backends.md.
  enableTopologyAwareRouting: false

  # Watches a single namespace. Default: that of the release. IngressClasses are then not available: see
  # docs/install.md.
  scope:
    enabled: false
    namespace: ""
    # Label selector of the watched namespaces, if scope is disabled.
    namespaceSelector: ""

  # Arguments of `portcullis serve` without dashes, such as { workers: 4 }. Flags of ingress-nginx are accepted.
  extraArgs: {}
  extraEnvs: []
  extraVolumes: []
  extraVolumeMounts: []

  annotations: {}
  labels: {}
  podAnnotations: {}
  podLabels: {}
  # Fields of these two replace the defaults of the same name, which satisfy the restricted Pod Security Standard.
  podSecurityContext: {}
  containerSecurityContext: {}
  sysctls: {}
  shareProcessNamespace: false
  hostname: ""
  dnsConfig: {}
  hostAliases: []
  runtimeClassName: ""
  extraContainers: []
  extraInitContainers: []
  priorityClassName: ""
  nodeSelector:
    kubernetes.io/os: linux
  tolerations: []
  affinity: {}
  # Default: spread across nodes and zones. Give your own constraints `matchLabelKeys: [pod-template-hash]`, or a
  # rollout can put all new pods on one node.
  topologySpreadConstraints: []

  # Default: a Deployment starts a new pod first, unless it uses ports of the node without sharePorts.
  updateStrategy: {}
  # With the webhook, 0 means 3.
  minReadySeconds: 0
  progressDeadlineSeconds: 0
  # Must exceed the sum of preStopSleepSeconds and the setting worker-shutdown-timeout.
  terminationGracePeriodSeconds: 270
  # Time in which a terminating pod keeps serving, until load balancers have removed it. If it exceeds the grace
  # period, half of that period applies.
  preStopSleepSeconds: 15
  # Hooks of the container. The image has no shell: of a preStop command with one, only `sleep N` is kept. A preStop
  # hook replaces preStopSleepSeconds.
  lifecycle: {}
  # The chart sets the path and the port of a probe. null removes the probe.
  startupProbe: {}
  livenessProbe:
    periodSeconds: 10
    timeoutSeconds: 1
    failureThreshold: 5
  readinessProbe:
    periodSeconds: 5
    timeoutSeconds: 1
    failureThreshold: 3
  # With `limits.memory`, the gateway sheds load from half of that limit: see docs/limits.md. Without one, set
  # `memory-limit` in `config`, or it may use the memory of the node.
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
  resizePolicy: []

  # PodDisruptionBudget, with more than one replica: set one of these.
  minAvailable: ""
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: ""

  autoscaling:
    enabled: false
    annotations: {}
    minReplicas: 2
    maxReplicas: 10
    targetCPUUtilizationPercentage: 70
    targetMemoryUtilizationPercentage: ""
    behavior:
      scaleDown:
        stabilizationWindowSeconds: 600
  # Further metrics of the HorizontalPodAutoscaler.
  autoscalingTemplate: []
  # A ScaledObject of KEDA, instead of autoscaling.
  keda:
    enabled: false
    minReplicas: 1
    maxReplicas: 11
    pollingInterval: 30
    cooldownPeriod: 300
    restoreToOriginalReplicaCount: false
    triggers: []
    fallback: {}
    behavior: {}
    scaledObject: { annotations: {} }

  service:
    enabled: true
    type: LoadBalancer
    annotations: {}
    labels: {}
    clusterIP: ""
    clusterIPs: []
    externalIPs: []
    loadBalancerIP: ""
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
    allocateLoadBalancerNodePorts: null
    # Empty: Cluster, but `helm upgrade` keeps the policy of a Service that exists.
    externalTrafficPolicy: Local
    healthCheckNodePort: 0
    trafficDistribution: ""
    # Declares the protocols http and https of the ports, which some load balancers use for health checks.
    appProtocol: false
    sessionAffinity: ""
    ipFamilyPolicy: PreferDualStack
    ipFamilies: []
    enableHttp: true
    enableHttps: true
    # With use-http3 in controller.config, adds a UDP port with the numbers of https.
    enableHttp3: true
    ports:
      http: 80
      https: 443
    # Names or numbers of pod ports. Use `https: http` if the load balancer terminates TLS.
    targetPorts:
      http: http
      https: https
    nodePorts:
      http: ""
      https: ""
      # By port number in `tcp` or `udp`.
      tcp: {}
      udp: {}
    external:
      # With false, the Service above is not created, and the addresses of the internal one are published.
      enabled: true
      labels: {}
    # A second Service for the same pods. Empty values of type, externalTrafficPolicy, ipFamilyPolicy, ports and
    # targetPorts are taken from above.
    internal:
      enabled: false
      # A load balancer is only created with annotations or a class, which must make it internal.
      annotations: {}
      loadBalancerClass: ""
      labels: {}
      type: ""
      clusterIP: ""
      clusterIPs: []
      externalIPs: []
      loadBalancerIP: ""
      loadBalancerSourceRanges: []
      allocateLoadBalancerNodePorts: null
      externalTrafficPolicy: ""
      healthCheckNodePort: 0
      trafficDistribution: ""
      appProtocol: false
      sessionAffinity: ""
      ipFamilyPolicy: ""
      ipFamilies: []
      ports: {}
      targetPorts: {}
      nodePorts: {}

  metrics:
    enabled: false
    port: 10254
    # In the Service. The port of the container is named admin.
    portName: metrics
    service:
      enabled: true
      annotations: {}
      labels: {}
      servicePort: 10254
      # Headless, unless it has another type or external addresses.
      type: ClusterIP
      clusterIP: ""
      externalIPs: []
      externalTrafficPolicy: ""
      loadBalancerIP: ""
      loadBalancerSourceRanges: []
      nodePort: ""
    serviceMonitor:
      enabled: false
      namespace: ""
      additionalLabels: {}
      scrapeInterval: 30s
      scrapeTimeout: ""
      annotations: {}
      namespaceSelector: {}
      honorLabels: false
      jobLabel: ""
      targetLabels: []
      sampleLimit: 0
      targetLimit: 0
      labelLimit: 0
      labelNameLengthLimit: 0
      labelValueLengthLimit: 0
      relabelings: []
      metricRelabelings: []
    prometheusRule:
      enabled: false
      namespace: ""
      additionalLabels: {}
      annotations: {}
      # Default: the alerts in config/kubernetes/optional/prometheus-rule.yaml.
      rules: []

  networkPolicy:
    enabled: false
    # Clients with access to the admin port, which has no authentication.
    adminFrom:
    - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } }

  # Shared session ticket keys. The gateway creates the first one, and a CronJob rotates them. Not in the chart of
  # ingress-nginx.
  sessionTickets:
    enabled: false
    schedule: "17 */6 * * *"
    keep: 3

  # Memory for OCSP staples and the object cache, which is used if the API server is unavailable at the start: a few
  # kilobytes per Secret and Ingress. Not in the chart of ingress-nginx.
  stateSizeLimit: 128Mi

  # Validates Ingresses on creation and update. The gateway issues the certificate itself, without cert-manager.
  admissionWebhooks:
    enabled: false
    port: 9443
    # "Fail" rejects all changes of Ingresses while no gateway is available.
    failurePolicy: Ignore
    timeoutSeconds: 10
    # Also reviews TLS Secrets, so that kubectl warns about a certificate that will be held. It never denies one.
    secrets: false
    annotations: {}
    namespaceSelector: {}
    objectSelector: {}
    labels: {}
    service:
      annotations: {}
      servicePort: 443
      type: ClusterIP
      clusterIP: ""
      clusterIPs: []
      externalIPs: []
      loadBalancerIP: ""
      loadBalancerSourceRanges: []

# Backend for requests without a route and for `custom-http-errors`. Without an image, the gateway responds itself.
defaultBackend:
  enabled: false
  image:
    registry: ""
    image: ""
    # Replaces registry and image.
    repository: ""
    tag: latest
    digest: ""
    pullPolicy: IfNotPresent
    # On OpenShift, 65534 counts as null.
    runAsUser: 65534
    runAsGroup: null
    runAsNonRoot: true
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: false
    seccompProfile: { type: RuntimeDefault }
  port: 8080
  replicaCount: 1
  extraArgs: {}
  extraEnvs: []
  extraVolumes: []
  extraVolumeMounts: []
  # Entries with `name` and `data`, such as the error pages.
  extraConfigMaps: []
  podAnnotations: {}
  podLabels: {}
  resources: {}
  nodeSelector:
    kubernetes.io/os: linux
  tolerations: []
  affinity: {}
  # Default: spread across nodes and zones.
  topologySpreadConstraints: []
  priorityClassName: ""
  runtimeClassName: ""
  labels: {}
  podSecurityContext: {}
  # Replaces the security fields of `image`.
  containerSecurityContext: {}
  livenessProbe: { initialDelaySeconds: 30, timeoutSeconds: 5 }
  readinessProbe: { periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 6 }
  updateStrategy: {}
  minReadySeconds: 0
  minAvailable: 1
  maxUnavailable: ""
  unhealthyPodEvictionPolicy: ""
  autoscaling:
    enabled: false
    annotations: {}
    minReplicas: 1
    maxReplicas: 2
    targetCPUUtilizationPercentage: 50
    targetMemoryUtilizationPercentage: 50
  networkPolicy: { enabled: false }
  serviceAccount: { create: true, name: "", automountServiceAccountToken: false }
  service:
    annotations: {}
    servicePort: 80
    type: ClusterIP
    clusterIP: ""
    clusterIPs: []
    externalIPs: []
    loadBalancerIP: ""
    loadBalancerSourceRanges: []

# TCP and UDP services, such as `5432: shop/database:5432`: see docs/layer4.md.
tcp: {}
udp: {}

# Prefix for the names of these ports in the pod and the Service.
portNamePrefix: ""

# The workload CA: see docs/ca.md.
ca:
  enabled: false
  # Deployment: in pods of its own. Gateway: in the pods of the gateway.
  mode: Deployment
  # Namespace of the root, the Lease, the Services and the Deployment. Before you change it, copy the Secret
  # istio-ca-secret there. `helm upgrade` fails without it, because the CA would create another root.
  namespace: istio-system
  # Creates it if it is missing, with a Job that runs before the installation. It is never deleted. Requires rbac.create.
  createNamespace: true
  # Services with the ports 8060 and 15012. Add istio-citadel after you have deleted the Service of Citadel.
  services: [istio-ca]
  clusterDomain: cluster.local
  # With false, only namespaces with the label ca.istio.io/override=true or ca.istio.io/env get Secrets.
  enableNamespacesByDefault: true
  # SHA-256 fingerprint of a published root to give up, after which no running workload is trusted. The CA names it
  # when it waits for its Secret. Remove it afterwards.
  replaceRoot: ""
  # Additional names in Secrets, as account.namespace:name.
  customDnsNames: []
  # Node agents, which request certificates for the pods on their node.
  trustedNodeAccounts: [istio-system/ztunnel]
  # Signs the certificates of podCertificate volumes (Kubernetes 1.37): see docs/pod-certificates.md.
  podCertificates:
    enabled: false
    # Each installation needs its own.
    signerName: portcullis.dev/workload
  # Serves the roots to other trust domains as a SPIFFE bundle, on port 8061 of the Services.
  bundleEndpoint:
    enabled: false
  # The following values apply to the mode Deployment.
  replicaCount: 2
  # Namespaces to which Secrets, ConfigMaps and the permissions for them are limited. Default: all.
  listenedNamespaces: []
  # Flags of `portcullis ca serve`, such as `workload-cert-ttl: 2160h`.
  extraArgs: {}
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# The mesh port (15443) and the HBONE port (15008) of the gateway: see docs/mesh.md.
mesh:
  enabled: false
  # Experimental: the CA sends pods, Services and policies to Istio's ztunnel, in place of istiod. Implies ca.enabled,
  # mesh.enabled and an admission webhook for policies. See docs/ztunnel.md.
  ztunnel:
    enabled: false
  # Also that of the CA.
  trustDomain: cluster.local
  rootNamespace: istio-system
  # Secret (namespace/name) with the identity of the gateway. Default: its pod certificate with
  # ca.podCertificates.enabled in the mode Deployment, otherwise the Secret that the CA writes for its account.
  certificate: ""
  # The identity with which clients of the public ports reach pods, so that STRICT allows them. See docs/mesh.md.
  edgeIdentity:
    # Creates the ServiceAccount FULLNAME-edge, without permissions, and uses the Secret that the CA writes for it.
    enabled: false
    # Secret (namespace/name) to use instead of that ServiceAccount. It must not have the identity of the waypoint.
    certificate: ""

rbac:
  create: true
  # With controller.scope, grants the permissions in a Role instead of a ClusterRole, without the Gateway API.
  scope: false
  # all: the gateway may read every Secret of the watched namespaces. granted: only its own, and those that a namespace
  # grants with a RoleBinding. Before you switch, see docs/secret-grants.md.
  secretAccess: all

serviceAccount:
  create: true
  name: ""
  annotations: {}
  automountServiceAccountToken: true
