# Routes of another namespace can use one of two Services.
# context: app
# denied: http://private.app$N.shop.test/
# working: http://www.app$N.shop.test/
apiVersion: gateway.networking.k8s.io/v1
kind: ReferenceGrant
metadata:
  name: edge-$N
  namespace: shop-$N                                # guard
spec:                                               # guard
  from:                                             # guard
  - group: gateway.networking.k8s.io                # guard
    kind: HTTPRoute                                 # guard
    namespace: edge-$N                              # guard
  to:                                               # guard
  - group: ""                                       # guard
    kind: Service                                   # guard
    name: app-$N                                    # guard
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: edge-$N}
spec:
  gatewayClassName: portcullis
  listeners:
  - {name: http, protocol: HTTP, port: 80, hostname: "*.app$N.shop.test"}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: open-$N, namespace: edge-$N}
spec:
  parentRefs: [{name: edge-$N}]
  hostnames: [www.app$N.shop.test]
  rules: [{backendRefs: [{name: app-$N, namespace: shop-$N, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: private-$N, namespace: edge-$N}
spec:
  parentRefs: [{name: edge-$N}]
  hostnames: [private.app$N.shop.test]
  rules: [{backendRefs: [{name: private-$N, namespace: shop-$N, port: 80}]}]
---
apiVersion: v1
kind: Service
metadata: {name: private-$N, namespace: shop-$N}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: private-$N, namespace: shop-$N, labels: {kubernetes.io/service-name: private-$N}}
addressType: IPv4
ports: [{name: http, port: $PORT}]
endpoints: [{addresses: [$IP]}]
