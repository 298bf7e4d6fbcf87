# One workload requires mTLS, except on its metrics port.
# context: app pod ingress
# denied: http://app$N.shop.test/
# working: hbone://app-$N.shop-$N.svc:80/ frontend
apiVersion: security.istio.io/v1
kind: PeerAuthentication                            # target
metadata:
  name: app-$N
  namespace: shop-$N                                # guard target
spec:                                               # guard
  selector:                                         # guard
    matchLabels:                                    # guard
      app: web                                      # guard target
  mtls:                                             # guard
    mode: STRICT                                    # guard
  portLevelMtls:                                    # guard
    "9090":                                         # guard
      mode: PERMISSIVE                              # guard
