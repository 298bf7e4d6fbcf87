# A Service gets only TLS, so its port without TLS is unreachable.
# context: gateway ca
# denied: http://app$N.shop.test/plain
# working: http://app$N.shop.test/
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy                              # target
metadata:
  name: app-$N
  namespace: shop-$N                                # guard target
spec:                                               # guard
  targetRefs:                                       # guard
  - group: ""                                       # guard target
    kind: Service                                   # guard target
    name: app-$N                                    # guard target
  validation:                                       # guard
    hostname: backend.shop.test                     # guard
    caCertificateRefs:                              # guard
    - group: ""                                     # guard
      kind: ConfigMap                               # guard
      name: ca-$N                                   # guard
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: open-$N, namespace: shop-$N}
spec:
  parentRefs: [{name: edge-$N}]
  hostnames: [app$N.shop.test]
  rules:
  - backendRefs: [{name: app-$N, port: 443}]
  - matches: [{path: {value: /plain}}]
    backendRefs: [{name: app-$N, port: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: app-$N, namespace: shop-$N}
spec: {ports: [{name: plain, port: 80}, {name: secure, port: 443}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: app-$N, namespace: shop-$N, labels: {kubernetes.io/service-name: app-$N}}
addressType: IPv4
ports: [{name: plain, port: $PORT}]
endpoints: [{addresses: [$IP]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: secure-$N, namespace: shop-$N, labels: {kubernetes.io/service-name: app-$N}}
addressType: IPv4
ports: [{name: secure, port: $TLSPORT}]
endpoints: [{addresses: [$LOCALHOST]}]
