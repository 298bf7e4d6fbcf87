# A waypoint denies one path of a Service.
# context: pod waypoint waypoint-service
# denied: hbone://app-$N.shop-$N.svc:80/admin frontend
# working: hbone://app-$N.shop-$N.svc:80/ frontend
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy                           # target
metadata:
  name: no-admin-$N
  namespace: shop-$N                                # guard target
spec:                                               # guard
  targetRefs:                                       # guard
  - group: ""                                       # guard target
    kind: Service                                   # guard target
    name: app-$N                                    # guard target
  action: DENY                                      # guard
  rules:                                            # guard
  - to:                                             # guard
    - operation:                                    # guard
        paths: ["/admin*"]                          # guard
