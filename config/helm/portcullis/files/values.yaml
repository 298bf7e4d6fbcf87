# Generated from config/helm/portcullis/values.yaml by `cargo xtask generate copies`. Do not edit.
# Values have the same names as in the ingress-nginx chart, so your existing values files work with this chart. The
# post-install notes list any unknown or unsupported values.
#
# Templates such as {{ .Release.Name }} are expanded in the same places as in that chart: config, tcp, udp, the
# annotations on client-facing Services, affinity, topologySpreadConstraints, hostAliases, extraInitContainers, and
# defaultBackend's extraVolumes.

nameOverride: ""
fullnameOverride: ""
# Default: the release namespace.
namespaceOverride: ""
# Set by ingress-nginx.yaml. Where a value behaves differently in the ingress-nginx chart, this selects that chart's
# behavior. See docs/migrating-from-ingress-nginx.md.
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
    # Overrides registry and image.
    repository: ""
    # Default: the chart's appVersion.
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent
    # Set these to null to let the cluster or the image choose. On OpenShift, 65532 is treated as null.
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile: null
  containerName: controller

  # Deployment or DaemonSet.
  kind: Deployment
  replicaCount: 2
  # Ports that the process listens on. A port below 1024 adds the NET_BIND_SERVICE capability. Extra entries only
  # declare a port, such as the one in the redirect-port setting.
  containerPort:
    http: 8080
    https: 8443
  # See docs/bare-metal.md for the next four values.
  hostNetwork: false
  # With hostNetwork, lets a new pod start serving on the node's ports before the old one stops.
  sharePorts: false
  # Serves the admin API to other pods and hosts, which otherwise get only probes and metrics.
  remoteAdmin: false
  hostPort:
    enabled: false
    ports:
      http: 80
      https: 443
  dnsPolicy: ClusterFirst
  # With hostNetwork, the admin port's address and the default host for probes. Default: all addresses.
  healthCheckHost: ""

  # Gateway settings: see docs/settings.md. Settings that match an ingress-nginx ConfigMap key have the same name.
  # A list can be a YAML list, here and in extraArgs.
  config: {}
  configAnnotations: {}
  tcp: { annotations: {} }
  udp: { annotations: {} }
  # Headers to add to all responses, and to all backend requests.
  addHeaders: {}
  proxySetHeaders: {}

  # Value of the kubernetes.io/ingress.class annotation to serve. Default: ingressClassResource.name.
  ingressClass: ""
  # Serves an IngressClass with this name regardless of its controller.
  ingressClassByName: false
  # Serves Ingresses without a class, even if the IngressClass is not the default.
  watchIngressWithoutClass: false
  ingressClassResource:
    enabled: true
    name: portcullis
    default: false
    # Default: the existing class's controller, if there is one. Otherwise portcullis.dev/ingress-controller, with -NAME
    # appended unless the name is portcullis, so that two releases don't serve each other's Ingresses.
    controllerValue: ""
    annotations: {}
    parameters: {}
    # Names of additional classes with the same controller.
    aliases: []

  # The GatewayClass is created if the cluster has the Gateway API, and is never deleted. Its controller name comes from
  # the gateway-controller setting. Default: portcullis.dev/gateway-controller, with the same rules as controllerValue.
  gatewayClassResource:
    enabled: true
    name: portcullis
    annotations: {}

  # Name of the Lease for leader election. Default: the release name followed by -leader.
  electionID: ""

  publishService:
    enabled: true
    # Publishes another Service instead, given as namespace/name.
    pathOverride: ""
  # Publishes internal instead of external node addresses, if publishService is disabled.
  reportNodeInternalIp: false
  # Prefers the endpoints that EndpointSlices assign to the pod's zone. See docs/backends.md.
  enableTopologyAwareRouting: false

  # Watches a single namespace, by default the release namespace. IngressClasses aren't available in this mode. See
  # docs/install.md.
  scope:
    enabled: false
    namespace: ""
    # Label selector for the namespaces to watch, if scope is disabled.
    namespaceSelector: ""

  # Flags for `portcullis serve`, without the dashes, such as { workers: 4 }. ingress-nginx flags are accepted too.
  extraArgs: {}
  extraEnvs: []
  extraVolumes: []
  extraVolumeMounts: []

  annotations: {}
  labels: {}
  podAnnotations: {}
  podLabels: {}
  # Fields in these two values override the matching defaults, which meet the restricted Pod Security Standard.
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
  # Default: spread across nodes and zones. If you write your own constraints, add
  # `matchLabelKeys: [pod-template-hash]`, or a rollout can put all the new pods on one node.
  topologySpreadConstraints: []

  # Default: a Deployment starts the new pod first, unless it binds the node's ports without sharePorts.
  updateStrategy: {}
  # If the webhook is enabled, 0 means 3.
  minReadySeconds: 0
  progressDeadlineSeconds: 0
  # Must be greater than preStopSleepSeconds plus the worker-shutdown-timeout setting.
  terminationGracePeriodSeconds: 270
  # How long a terminating pod keeps serving, so that load balancers have time to remove it. If this exceeds the grace
  # period, half the grace period is used instead.
  preStopSleepSeconds: 15
  # Container lifecycle hooks. The image has no shell, so if a preStop command uses one, only its `sleep N` is kept. A
  # preStop hook replaces preStopSleepSeconds.
  lifecycle: {}
  # The chart sets each probe's path and port. Set a probe to null to remove it.
  startupProbe: {}
  livenessProbe:
    periodSeconds: 10
    timeoutSeconds: 1
    failureThreshold: 5
  readinessProbe:
    periodSeconds: 5
    timeoutSeconds: 1
    failureThreshold: 3
  # If you set `limits.memory`, the gateway starts to shed load at half that limit. See docs/limits.md. Otherwise, set
  # `memory-limit` in `config`, or the gateway may use all of the node's memory.
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
  resizePolicy: []

  # PodDisruptionBudget, created if there is more than one replica. Set one of these.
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
  # Additional metrics for the HorizontalPodAutoscaler.
  autoscalingTemplate: []
  # Creates a KEDA ScaledObject. Use it instead of autoscaling.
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
    # Empty means Cluster, but `helm upgrade` keeps an existing Service's policy.
    externalTrafficPolicy: Local
    healthCheckNodePort: 0
    trafficDistribution: ""
    # Declares the ports' protocols as http and https, which some load balancers use for health checks.
    appProtocol: false
    sessionAffinity: ""
    ipFamilyPolicy: PreferDualStack
    ipFamilies: []
    enableHttp: true
    enableHttps: true
    # If use-http3 is set in controller.config, adds a UDP port with the same port numbers as https.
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
      # Keyed by the port number in `tcp` or `udp`.
      tcp: {}
      udp: {}
    external:
      # If false, the Service above isn't created, and the internal Service's addresses are published instead.
      enabled: true
      labels: {}
    # A second Service for the same pods. If you leave type, externalTrafficPolicy, ipFamilyPolicy, ports or targetPorts
    # empty, the value above is used.
    internal:
      enabled: false
      # A load balancer is created only if you set annotations or a class. Make sure that they mark it as internal.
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
    # Port name in the Service. The container port is named admin.
    portName: metrics
    service:
      enabled: true
      annotations: {}
      labels: {}
      servicePort: 10254
      # The Service is headless unless you give it another type or external addresses.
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
    # Clients that may reach the admin port, which has no authentication.
    adminFrom:
    - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } }

  # Shared session ticket keys. The gateway creates the first key, and a CronJob rotates them. The ingress-nginx chart
  # doesn't have this value.
  sessionTickets:
    enabled: false
    schedule: "17 */6 * * *"
    keep: 3

  # Memory for OCSP staples and the object cache, which is used if the API server is unavailable at startup. Allow a few
  # kilobytes per Secret and Ingress. The ingress-nginx chart doesn't have this value.
  stateSizeLimit: 128Mi

  # Validates Ingresses on creation and update. The gateway issues the certificate itself, without cert-manager.
  admissionWebhooks:
    enabled: false
    port: 9443
    # "Fail" rejects all Ingress changes while no gateway is available.
    failurePolicy: Ignore
    timeoutSeconds: 10
    # Also checks TLS Secrets, so that kubectl warns you about a certificate that will be held. It never rejects one.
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

# Backend for requests that match no route, and for `custom-http-errors`. If you set no image, the gateway responds
# itself.
defaultBackend:
  enabled: false
  image:
    registry: ""
    image: ""
    # Overrides registry and image.
    repository: ""
    tag: latest
    digest: ""
    pullPolicy: IfNotPresent
    # On OpenShift, 65534 is treated as null.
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
  # Overrides the security fields under `image`.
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
  # Deployment runs the CA in its own pods. Gateway runs it in the gateway's pods.
  mode: Deployment
  # Namespace for the root, the Lease, the Services and the Deployment. Before you change it, copy the istio-ca-secret
  # Secret to the new namespace. Otherwise `helm upgrade` fails, because the CA would create a different root.
  namespace: istio-system
  # Creates the namespace if it's missing, using a pre-install Job. It's never deleted. Requires rbac.create.
  createNamespace: true
  # Services that expose ports 8060 and 15012. Add istio-citadel once you have deleted Citadel's own Service.
  services: [istio-ca]
  clusterDomain: cluster.local
  # If false, only namespaces labeled ca.istio.io/override=true or ca.istio.io/env get Secrets. With
  # mesh.ztunnel.enabled, new Secrets need such a label anyway, except for the gateway's.
  enableNamespacesByDefault: true
  # SHA-256 fingerprint of a published root to abandon. Once it's abandoned, no running workload is trusted. The CA
  # reports the fingerprint while it waits for its Secret. Remove this value afterwards.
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
  # The following values apply in Deployment mode.
  replicaCount: 2
  # Limits Secrets, ConfigMaps and the permissions for them to these namespaces. Default: all.
  listenedNamespaces: []
  # Flags for `portcullis ca serve`, such as `workload-cert-ttl: 2160h`.
  extraArgs: {}
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# The gateway's mesh port (15443) and HBONE port (15008). See docs/mesh.md.
mesh:
  enabled: false
  # Experimental: the CA sends pods, Services and policies to Istio's ztunnel, in place of istiod. Implies ca.enabled,
  # mesh.enabled and an admission webhook for policies. See docs/ztunnel.md.
  ztunnel:
    enabled: false
  # The CA uses this trust domain too.
  trustDomain: cluster.local
  rootNamespace: istio-system
  # Secret (namespace/name) with the gateway's identity. Default: its pod certificate if ca.podCertificates.enabled is
  # set in Deployment mode, otherwise the Secret that the CA writes for its ServiceAccount.
  certificate: ""
  # The identity that the gateway uses on behalf of clients on the public ports, so that STRICT lets them reach pods.
  # See docs/mesh.md.
  edgeIdentity:
    # Creates a FULLNAME-edge ServiceAccount with no permissions, and uses the Secret that the CA writes for it.
    enabled: false
    # Secret (namespace/name) to use instead of that ServiceAccount. It must not have the waypoint's identity.
    certificate: ""

rbac:
  create: true
  # With controller.scope, grants permissions through a Role instead of a ClusterRole. The Gateway API is left out.
  scope: false
  # With all, the gateway can read every Secret in the watched namespaces. With granted, it can read only its own and
  # the ones that a namespace grants with a RoleBinding. Read docs/secret-grants.md before you switch.
  secretAccess: all

serviceAccount:
  create: true
  name: ""
  annotations: {}
  automountServiceAccountToken: true
