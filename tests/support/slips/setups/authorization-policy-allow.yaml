# A workload allows one client.
# context: app pod
# denied: hbone://app-$N.shop-$N.svc:80/ batch
# working: hbone://app-$N.shop-$N.svc:80/ frontend
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy                           # target
metadata:
  name: callers-$N
  namespace: shop-$N                                # guard target
spec:                                               # guard
  selector:                                         # guard
    matchLabels:                                    # guard
      app: web                                      # guard target
  action: ALLOW                                     # guard
  rules:                                            # guard
  - from:                                           # guard
    - source:                                       # guard
        principals:                                 # guard
        - cluster.local/ns/web/sa/frontend          # guard
    to:                                             # guard
    - operation:                                    # guard
        ports: ["$PORT"]                            # guard
