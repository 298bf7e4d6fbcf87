# A label sends the requests for a Service through a waypoint, which denies one path.
# context: pod waypoint
# denied: hbone://app-$N.shop-$N.svc:80/admin frontend
# working: hbone://app-$N.shop-$N.svc:80/ frontend
apiVersion: v1
kind: Service
metadata:
  name: app-$N
  namespace: shop-$N                                # guard
  labels:                                           # guard
    istio.io/use-waypoint: waypoint-$N              # guard
spec:
  ports:
  - name: http
    port: 80
    appProtocol: http
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: no-admin-$N, namespace: shop-$N}
spec:
  targetRefs: [{group: "", kind: Service, name: app-$N}]
  action: DENY
  rules: [{to: [{operation: {paths: ["/admin*"]}}]}]
