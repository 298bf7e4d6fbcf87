# All workloads of a namespace require mTLS.
# context: app pod ingress
# denied: http://app$N.shop.test/
# working: hbone://app-$N.shop-$N.svc:80/ frontend
apiVersion: security.istio.io/v1
kind: PeerAuthentication                            # target
metadata:
  name: default-$N
  namespace: shop-$N                                # guard target
spec:                                               # guard
  mtls:                                             # guard
    mode: STRICT                                    # guard
