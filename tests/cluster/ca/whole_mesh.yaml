# A cluster that already runs Istio. Each app gets a pod, a Service and an Ingress.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: { name: default, namespace: legacy }
spec: { mtls: { mode: PERMISSIVE } }
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: read-only, namespace: legacy }
spec:
  selector: { matchLabels: { app: cart } }
  rules: [{ to: [{ operation: { methods: [GET] } }] }]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: no-admin, namespace: legacy }
spec:
  selector: { matchLabels: { app: cart } }
  action: DENY
  rules: [{ to: [{ operation: { paths: ["/admin*"], ports: ["8080"] } }] }]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: opa, namespace: legacy }
spec:
  action: CUSTOM
  provider: { name: opa }
  rules: [{}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: private-networks, namespace: legacy }
spec:
  selector: { matchLabels: { app: wiki } }
  rules: [{ from: [{ source: { remoteIpBlocks: [127.0.0.0/8, 192.168.0.0/16] } }] }]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: challenge, namespace: mesh, labels: { acme.cert-manager.io/http01-solver: "true" } }
spec:
  ingressClassName: portcullis
  rules:
  - host: web.example
    http:
      paths:
      - { path: /.well-known/acme-challenge/token, pathType: Exact, backend: { service: { name: solver, port: { number: 80 } } } }
