# An authorization service protects /admin, and another route serves the rest of the host.
# context: app gateway route
# denied: http://app$N.shop.test/admin/users
# working: http://app$N.shop.test/admin/users password
# working: http://app$N.shop.test/
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute                                     # target
metadata:
  name: admin-$N
  namespace: shop-$N                                # guard target
spec:
  parentRefs:                                       # guard
  - name: edge-$N                                   # guard target
  hostnames:                                        # guard
  - app$N.shop.test                                 # guard target
  rules:                                            # guard
  - matches:                                        # guard
    - path:                                         # guard
        type: PathPrefix                            # guard target
        value: /admin                               # guard target
    filters:                                        # guard
    - type: ExternalAuth                            # guard
      externalAuth:                                 # guard
        protocol: HTTP                              # guard
        backendRef:                                 # guard
          name: auth-$N                             # guard
          port: 80                                  # guard
        http:                                       # guard
          path: /check                              # guard
    backendRefs:
    - name: app-$N
      port: 80
---
apiVersion: v1
kind: Service
metadata: {name: auth-$N, namespace: shop-$N}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: auth-$N, namespace: shop-$N, labels: {kubernetes.io/service-name: auth-$N}}
addressType: IPv4
ports: [{name: http, port: $AUTHPORT}]
endpoints: [{addresses: [$LOCALHOST]}]
