# An allowlist protects a host whose TLS connections are passed through.
# denied: tls://app$N.shop.test/
# working: tls://app$N.shop.test/ office
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata:
  name: vault-$N
  namespace: shop-$N                                # guard
  annotations:                                      # guard
    portcullis.dev/allowlist-source-range: 127.0.0.2/31 # guard
spec:
  parentRefs:                                       # guard
  - name: edge-$N                                   # guard
    sectionName: tls                                # guard
  hostnames:                                        # guard
  - app$N.shop.test                                 # guard
  rules:
  - backendRefs:
    - name: app-$N
      port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: shop-$N}
spec:
  gatewayClassName: portcullis
  listeners:
  - {name: tls, protocol: TLS, port: 443, hostname: app$N.shop.test, tls: {mode: Passthrough}}
---
apiVersion: v1
kind: Service
metadata: {name: app-$N, namespace: shop-$N}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: app-$N, namespace: shop-$N, labels: {kubernetes.io/service-name: app-$N}}
addressType: IPv4
ports: [{name: http, port: $TLSPORT}]
endpoints: [{addresses: [$LOCALHOST]}]
