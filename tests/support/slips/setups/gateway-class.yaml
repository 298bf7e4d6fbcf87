# The class of a Gateway with a protected route.
# context: app
# denied: http://app$N.shop.test/
# working: http://app$N.shop.test/ office
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: public-$N
spec:
  controllerName: portcullis.dev/gateway-controller
  description: Public sites
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: shop-$N}
spec:
  gatewayClassName: public-$N
  listeners:
  - {name: http, protocol: HTTP, port: 80, hostname: app$N.shop.test}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: staff-$N, namespace: shop-$N, annotations: {portcullis.dev/allowlist-source-range: 127.0.0.2/31}}
spec:
  parentRefs: [{name: edge-$N}]
  hostnames: [app$N.shop.test]
  rules: [{backendRefs: [{name: app-$N, port: 80}]}]
