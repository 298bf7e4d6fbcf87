# The parts of an installation of ingress-nginx that `portcullis migrate` reads.
apiVersion: apps/v1
kind: Deployment
metadata: { name: controller, namespace: edge }
spec:
  selector: { matchLabels: { app: controller } }
  template:
    metadata: { labels: { app: controller } }
    spec:
      containers:
      - name: controller
        image: controller
        args:
        - /nginx-ingress-controller
        - --configmap=$(POD_NAMESPACE)/controller
        - --tcp-services-configmap=$(POD_NAMESPACE)/tcp
        - --ingress-class
        - public
        - --election-id=edge-leader
        - --enable-ssl-passthrough
        - --enable-topology-aware-routing
        - --sort-backends=true
        - --maxmind-license-key=not-for-reports
---
apiVersion: v1
kind: ConfigMap
metadata: { name: controller, namespace: edge }
data: { proxy-body-size: 8m, ssl-early-data: "true", ssl-session-ticket-key: not-for-reports }
---
apiVersion: v1
kind: ConfigMap
metadata: { name: tcp, namespace: edge }
data: { "5432": "edge/database:5432" }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: forum
  namespace: edge
  annotations: { kubernetes.io/ingress.class: public, nginx.ingress.kubernetes.io/backend-protocol: FCGI }
spec:
  rules:
  - host: forum.example.com
    http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: forum, port: { number: 9000 } } } }] }
