# The listener of a ListenerSet admits only the routes of one team's namespaces.
# context: app
# denied: http://guest.app$N.shop.test/
# working: http://www.app$N.shop.test/
apiVersion: gateway.networking.k8s.io/v1
kind: ListenerSet
metadata:
  name: sites-$N
  namespace: shop-$N                                # guard
spec:
  parentRef:                                        # guard
    name: edge-$N                                   # guard
  listeners:                                        # guard
  - name: http                                      # guard
    protocol: HTTP                                  # guard
    port: 80                                        # guard
    hostname: "*.app$N.shop.test"                   # guard
    allowedRoutes:                                  # guard
      namespaces:                                   # guard
        from: Selector                              # guard
        selector:                                   # guard
          matchLabels:                              # guard
            team: shop                              # guard
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: shop-$N}
spec:
  gatewayClassName: portcullis
  allowedListeners: {namespaces: {from: Same}}
  listeners:
  - {name: http, protocol: HTTP, port: 80, hostname: app$N.shop.test}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop-$N, labels: {team: shop}}
---
apiVersion: v1
kind: Namespace
metadata: {name: guest-$N, labels: {team: guest}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: open-$N, namespace: shop-$N}
spec:
  parentRefs: [{kind: ListenerSet, name: sites-$N, namespace: shop-$N}]
  hostnames: [www.app$N.shop.test]
  rules: [{backendRefs: [{name: app-$N, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: guest-$N, namespace: guest-$N}
spec:
  parentRefs: [{kind: ListenerSet, name: sites-$N, namespace: shop-$N}]
  hostnames: [guest.app$N.shop.test]
  rules: [{backendRefs: [{name: app-$N, port: 80}]}]
---
apiVersion: v1
kind: Service
metadata: {name: app-$N, namespace: guest-$N}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: app-$N, namespace: guest-$N, labels: {kubernetes.io/service-name: app-$N}}
addressType: IPv4
ports: [{name: http, port: $PORT}]
endpoints: [{addresses: [$IP]}]
