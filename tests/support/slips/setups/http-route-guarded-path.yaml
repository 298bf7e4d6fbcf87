# An allowlist protects /admin, and another route serves the rest of the host.
# context: app gateway route
# denied: http://app$N.shop.test/admin/users
# working: http://app$N.shop.test/admin/users office
# working: http://app$N.shop.test/
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute                                     # target
metadata:
  name: admin-$N
  namespace: shop-$N                                # guard target
  annotations:                                      # guard
    portcullis.dev/allowlist-source-range: 127.0.0.2/31 # guard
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
    backendRefs:
    - name: app-$N
      port: 80
