# A label admits the routes of a namespace to one listener, and excludes them from another.
# context: app
# denied: http://other$N.shop.test/
# working: http://app$N.shop.test/
apiVersion: v1
kind: Namespace                                     # target
metadata:
  name: shop-$N                                     # guard target
  labels:                                           # guard
    tier: sandbox                                   # guard
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: edge-$N}
spec:
  gatewayClassName: portcullis
  listeners:
  - name: sandbox
    protocol: HTTP
    port: 80
    hostname: app$N.shop.test
    allowedRoutes:
      namespaces:
        from: Selector
        selector: {matchExpressions: [{key: tier, operator: In, values: [sandbox]}]}
  - name: production
    protocol: HTTP
    port: 80
    hostname: other$N.shop.test
    allowedRoutes:
      namespaces:
        from: Selector
        selector: {matchExpressions: [{key: tier, operator: NotIn, values: [sandbox]}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: open-$N, namespace: shop-$N}
spec:
  parentRefs: [{name: edge-$N, namespace: edge-$N}]
  hostnames: [app$N.shop.test, other$N.shop.test]
  rules: [{backendRefs: [{name: app-$N, port: 80}]}]
