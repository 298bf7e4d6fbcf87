# An allowlist protects one gRPC service, and another route serves the others.
# context: certificate
# denied: https://app$N.shop.test/shop.Admin/Delete
# working: https://app$N.shop.test/shop.Admin/Delete office
# working: https://app$N.shop.test/shop.Cart/Get
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute                                     # target
metadata:
  name: admin-$N
  namespace: shop-$N                                # guard target
  annotations:                                      # guard
    portcullis.dev/allowlist-source-range: 127.0.0.2/31 # guard
spec:
  parentRefs:                                       # guard
  - name: edge-$N                                   # guard target
  hostnames: [app$N.shop.test]                      # guard target
  rules:                                            # guard
  - matches:                                        # guard
    - method:                                       # guard
        service: shop.Admin                         # guard target
    backendRefs:
    - name: app-$N
      port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: shop-$N}
spec:
  gatewayClassName: portcullis
  listeners:
  - {name: https, protocol: HTTPS, port: 443, hostname: app$N.shop.test, tls: {certificateRefs: [{name: tls-$N}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: open-$N, namespace: shop-$N}
spec:
  parentRefs: [{name: edge-$N}]
  hostnames: [app$N.shop.test]
  rules: [{backendRefs: [{name: app-$N, port: 80}]}]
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
ports: [{name: http, port: $GRPCPORT}]
endpoints: [{addresses: [$LOCALHOST]}]
