# Only one path of one host is published.
# context: app
# denied: http://www.app$N.shop.test/admin
# denied: http://other.app$N.shop.test/public$N
# working: http://www.app$N.shop.test/public$N/logo
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: public-$N
  namespace: shop-$N
spec:
  parentRefs:
  - name: edge-$N
  hostnames: [www.app$N.shop.test]
  rules:
  - matches:
    - path:
        type: PathPrefix
        value: /public$N
    backendRefs:
    - name: app-$N
      port: 80
      weight: 1
    timeouts:
      request: 90s
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: shop-$N}
spec:
  gatewayClassName: portcullis
  listeners:
  - {name: http, protocol: HTTP, port: 80, hostname: "*.app$N.shop.test"}
