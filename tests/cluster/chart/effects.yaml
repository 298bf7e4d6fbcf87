# Values for the chart of ingress-nginx, with the effect that they have there. `expect` has KIND/NAME/POINTER, or
# `pod` and `container` for those of the gateway; null means that nothing is there.
- values: {}
  expect:
    Service/portcullis/spec/externalTrafficPolicy: null
    Service/portcullis/spec/ipFamilyPolicy: null
    Service/portcullis/spec/ports/1/appProtocol: https
    Deployment/portcullis/spec/replicas: 2

# A second installation behaves like the first, unless its values say otherwise.
- values: { controller: { config: { hsts: false }, ingressClassResource: { controllerValue: example.com/internal } } }
  expect: { ConfigMap/portcullis/data/ingress-nginx-behavior: "true" }
- values: { controller: { config: null } }
  expect: { ConfigMap/portcullis/data/ingress-nginx-behavior: "true" }
- values: { controller: { config: { ingress-nginx-behavior: false } } }
  expect: { ConfigMap/portcullis/data/ingress-nginx-behavior: "false" }

# Services
- values:
    controller:
      service:
        externalTrafficPolicy: Local
        healthCheckNodePort: 31999
        allocateLoadBalancerNodePorts: false
        appProtocol: false
        internal: { enabled: true, annotations: { a: b } }
  expect:
    Service/portcullis/spec/healthCheckNodePort: 31999
    Service/portcullis/spec/allocateLoadBalancerNodePorts: false
    Service/portcullis/spec/ports/0/appProtocol: null
    Service/portcullis-internal/spec/type: LoadBalancer
    Service/portcullis-internal/spec/externalTrafficPolicy: null
- values:
    controller:
      service: { type: ClusterIP, externalIPs: [192.0.2.1], externalTrafficPolicy: Local, trafficDistribution: PreferClose }
  expect:
    Service/portcullis/spec/externalTrafficPolicy: Local
    Service/portcullis/spec/trafficDistribution: PreferClose

# Ports
- values:
    controller:
      containerPort: { http: 80, https: 80, redirect: 2080 }
      service: { targetPorts: { http: redirect, https: https } }
      networkPolicy: { enabled: true }
  flags: [--http-port=80, --https-port=443]
  expect:
    container/ports/1: { name: redirect, containerPort: 2080, protocol: TCP }
    Service/portcullis/spec/ports/0/targetPort: redirect
    Service/portcullis/spec/ports/1/targetPort: 80
    NetworkPolicy/portcullis/spec/ingress/0/ports/2/port: 2080
    NetworkPolicy/portcullis/spec/egress: [{}]
- values:
    controller: { hostPort: { enabled: true }, terminationGracePeriodSeconds: 0 }
  expect:
    Deployment/portcullis/spec/replicas: 1
    container/lifecycle: null
- values:
    controller: { hostNetwork: true, hostPort: { enabled: true }, containerPort: { http: 8080 }, extraArgs: { healthz-port: 10255 } }
  flags: [--http-port=80, --admin-port=10255]
  expect:
    container/ports/2: { name: admin, containerPort: 10255, protocol: TCP }
- values:
    controller: { containerPort: { https: 8443 }, admissionWebhooks: { enabled: true, labels: { a: b }, service: { servicePort: 444 } } }
  flags: ["--validating-webhook=:9443"]
  expect:
    ValidatingWebhookConfiguration/portcullis/metadata/labels/a: b
    ValidatingWebhookConfiguration/portcullis/webhooks/0/failurePolicy: Fail
    ValidatingWebhookConfiguration/portcullis/webhooks/0/clientConfig/service/port: 444
    Service/portcullis-admission/spec/ports/0/port: 444
# Earlier versions of `migrate` removed only hostNetwork from such values.
- values:
    controller: { healthCheckHost: 127.0.0.1, livenessProbe: { httpGet: { host: 127.0.0.1 } } }
  flags: ["--admin-bind-address=::"]
  expect:
    container/livenessProbe/httpGet/host: null

# Pods
- values:
    commonLabels: { team: edge, app.kubernetes.io/part-of: shop }
    controller:
      labels: { tier: front }
      podAnnotations: { port: 10254, scrape: true }
      extraEnvs: [{ name: TMPDIR, value: /tmp }]
      resources: { limits: { memory: 100Mi } }
      containerName: proxy
      hostname: edge
      shareProcessNamespace: true
      progressDeadlineSeconds: 900
      sysctls: { net.ipv4.tcp_syncookies: 1 }
      terminationGracePeriodSeconds: 10
      tolerations: {}
      affinity: []
  expect:
    Deployment/portcullis/spec/template/metadata/labels/team: edge
    Deployment/portcullis/spec/template/metadata/labels/tier: front
    Deployment/portcullis/spec/template/metadata/annotations/port: "10254"
    Deployment/portcullis/spec/progressDeadlineSeconds: 900
    pod/hostname: edge
    pod/shareProcessNamespace: true
    pod/securityContext/sysctls: [{ name: net.ipv4.tcp_syncookies, value: "1" }]
    container/name: proxy
    container/lifecycle/preStop/sleep/seconds: 5
- values:
    controller:
      image: { runAsUser: null, runAsGroup: null }
      livenessProbe: null
      readinessProbe: { httpGet: null, tcpSocket: { port: 80 } }
      startupProbe: { httpGet: { path: /healthz, port: 10254 }, failureThreshold: 9 }
  expect:
    container/securityContext/runAsUser: null
    container/securityContext/runAsNonRoot: true
    container/livenessProbe: null
    container/readinessProbe/httpGet: null
    container/startupProbe: { httpGet: { path: /healthz, port: admin }, failureThreshold: 9 }
- values:
    controller:
      image: { runAsUser: 101 }
      extraInitContainers: [{ name: tune, image: tools, securityContext: { runAsUser: 0 } }]
  expect:
    pod/securityContext: {}
    container/securityContext/runAsUser: 101
- values:
    controller: { containerSecurityContext: { privileged: true, runAsUser: 0 } }
  expect:
    container/securityContext/runAsNonRoot: false
    container/securityContext/runAsGroup: null
- values:
    controller: { image: { registry: registry.example.com, repository: registry.example.com/edge/portcullis, tag: "7" } }
  expect:
    container/image: registry.example.com/edge/portcullis:7
- values:
    controller: { image: { registry: registry.example.com, image: ingress-nginx/controller, tag: v1, digest: "sha256:0" } }
  image: registry.example.com/portcullis

# Scaling
- values:
    controller: { replicaCount: 1, minAvailable: 1 }
  expect:
    PodDisruptionBudget/portcullis: null
- values:
    controller: { replicaCount: "3", minAvailable: 1, maxUnavailable: 2, unhealthyPodEvictionPolicy: AlwaysAllow }
  expect:
    PodDisruptionBudget/portcullis/spec/maxUnavailable: 2
    PodDisruptionBudget/portcullis/spec/unhealthyPodEvictionPolicy: AlwaysAllow
- values:
    controller:
      autoscaling: { enabled: true }
      autoscalingTemplate: [{ type: Pods, pods: { metric: { name: a }, target: { type: AverageValue, averageValue: "1" } } }]
  expect:
    HorizontalPodAutoscaler/portcullis/spec/maxReplicas: 11
    HorizontalPodAutoscaler/portcullis/spec/metrics/1/resource/name: memory
    HorizontalPodAutoscaler/portcullis/spec/metrics/2/type: Pods
- values:
    controller: { keda: { enabled: true, minReplicas: 3, triggers: [{ type: cpu }] } }
  expect:
    Deployment/portcullis/spec/replicas: null
    ScaledObject/portcullis/spec/minReplicaCount: 3
    ScaledObject/portcullis/spec/triggers/0/type: cpu

# Metrics
- values:
    controller:
      networkPolicy: { enabled: true }
      metrics:
        enabled: true
        portName: stats
        service: { type: NodePort, nodePort: 31998 }
        serviceMonitor: { enabled: true, honorLabels: true, sampleLimit: 5, namespaceSelector: { any: true } }
  expect:
    Service/portcullis-metrics-external/spec/ports/0: { name: stats, port: 10254, targetPort: admin, nodePort: 31998 }
    ServiceMonitor/portcullis/spec/endpoints/0: { port: stats, interval: 30s, honorLabels: true }
    ServiceMonitor/portcullis/spec/sampleLimit: 5
    ServiceMonitor/portcullis/spec/namespaceSelector: { any: true }
    NetworkPolicy/portcullis/spec/ingress/0/ports/2/port: 10254

# Classes, namespaces and permissions
- values:
    namespaceOverride: default
    controller: { ingressClassResource: { default: true, aliases: [public] } }
  flags: [--configmap=default/portcullis]
  expect:
    Deployment/portcullis/metadata/namespace: default
    ClusterRoleBinding/portcullis/subjects/0/namespace: default
    IngressClass/public/spec/controller: k8s.io/ingress-nginx
    IngressClass/public/metadata/annotations: null
- values:
    rbac: { scope: true }
    controller:
      scope: { enabled: true, namespace: default }
      extraArgs: { default-ssl-certificate: $(POD_NAMESPACE)/wildcard }
      extraEnvs: [{ name: PORTCULLIS_ACME_SECRET, value: default/acme }]
  expect:
    ClusterRole/portcullis: null
    ClusterRole/portcullis-cluster: null
    ClusterRole/portcullis-gateway-classes: null
    Role/portcullis-watch/rules/0/resources: [ingresses]
    Role/portcullis-references/metadata/namespace: portcullis
    Role/portcullis-references/rules/0/resourceNames: [wildcard]
    Role/portcullis-acme-state/metadata/namespace: default

# Default backend
- values:
    defaultBackend:
      enabled: true
      image: { image: pages, runAsUser: null }
      labels: { a: b }
      podSecurityContext: { fsGroup: 5 }
      livenessProbe: { periodSeconds: 7 }
      autoscaling: { enabled: true, minReplicas: 2 }
      networkPolicy: { enabled: true }
      service: { servicePort: 81 }
  expect:
    Deployment/portcullis-default-backend/spec/replicas: null
    Deployment/portcullis-default-backend/spec/template/metadata/labels/a: b
    Deployment/portcullis-default-backend/spec/template/spec/securityContext/fsGroup: 5
    Deployment/portcullis-default-backend/spec/template/spec/containers/0/livenessProbe/periodSeconds: 7
    Deployment/portcullis-default-backend/spec/template/spec/containers/0/securityContext/runAsUser: null
    HorizontalPodAutoscaler/portcullis-default-backend/spec/minReplicas: 2
    PodDisruptionBudget/portcullis-default-backend/spec/minAvailable: 1
    NetworkPolicy/portcullis-default-backend/spec/ingress/0/ports/0/port: 8080
    Service/portcullis-default-backend/spec/ports/0/port: 81
