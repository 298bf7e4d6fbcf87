# A policy selects the pod by its label, and requires mTLS.
# context: app ingress
# denied: http://app$N.shop.test/
# working: hbone://app-$N.shop-$N.svc:80/ frontend
apiVersion: v1
kind: Pod                                           # target
metadata:
  name: app-$N
  namespace: shop-$N                                # guard target
  labels:                                           # guard
    app: web                                        # guard target
spec:
  serviceAccountName: app
  containers:
  - name: app
    image: app
status:                                             # guard
  podIP: $IP                                        # guard target
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: app-$N, namespace: shop-$N}
spec: {selector: {matchLabels: {app: web}}, mtls: {mode: STRICT}}
