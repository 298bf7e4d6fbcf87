apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: open-$N, namespace: shop-$N}
spec:
  parentRefs: [{name: edge-$N}]
  hostnames: [app$N.shop.test]
  rules: [{backendRefs: [{name: app-$N, port: 80}]}]
