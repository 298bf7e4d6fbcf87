# A waypoint rejects invalid tokens. The issuer is a server of the test, because a gateway
# without the keys requests them there.
# context: pod waypoint waypoint-service
# denied: hbone://app-$N.shop-$N.svc:80/ frontend forged-token
# denied: hbone://app-$N.shop-$N.svc:80/ frontend token-for-blog
# working: hbone://app-$N.shop-$N.svc:80/ frontend token
apiVersion: security.istio.io/v1
kind: RequestAuthentication                         # target
metadata:
  name: tokens-$N
  namespace: shop-$N                                # guard target
spec:                                               # guard
  targetRefs:                                       # guard
  - group: ""                                       # guard target
    kind: Service                                   # guard target
    name: app-$N                                    # guard target
  jwtRules:                                         # guard
  - issuer: http://$LOCALHOST:$AUTHPORT             # guard
    audiences:                                      # guard
    - shop                                          # guard
    jwks: '$JWKS'                                   # guard
