# The defaults of the chart of ingress-nginx that differ from ours, for a values file that relies on them:
#   helm install portcullis . -f ingress-nginx.yaml -f YOUR-VALUES.yaml
ingressNginxDefaults: true
controller:
  # Ingresses behave as in ingress-nginx, under any controller name.
  config: { ingress-nginx-behavior: "true" }
  containerPort: { http: 80, https: 443 }
  ingressClass: nginx
  ingressClassResource:
    name: nginx
    controllerValue: k8s.io/ingress-nginx
  # One replica with ports of the node, otherwise two.
  replicaCount: ""
  minAvailable: 1
  maxUnavailable: ""
  terminationGracePeriodSeconds: 300
  resources:
    requests: { memory: 90Mi }
  autoscaling:
    minReplicas: 1
    maxReplicas: 11
    targetCPUUtilizationPercentage: 50
    targetMemoryUtilizationPercentage: 50
    behavior:
      scaleDown: { stabilizationWindowSeconds: 300 }
  service:
    # Cluster and SingleStack for a new Service. `helm upgrade` keeps the policies of one that exists.
    externalTrafficPolicy: ""
    ipFamilyPolicy: ""
    appProtocol: true
    internal: { appProtocol: true }
  networkPolicy: { adminFrom: [] }
  # It stays disabled unless your values enable it.
  admissionWebhooks: { port: 8443, failurePolicy: Fail }
