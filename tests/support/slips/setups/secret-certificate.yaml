# The certificate of a listener, which fails handshakes without one.
# context: app route
# working: https://app$N.shop.test/
apiVersion: v1
kind: Secret
metadata:
  name: tls-$N
  namespace: shop-$N
type: kubernetes.io/tls
stringData:
  tls.crt: |
    $CERTIFICATE
  tls.key: |
    $KEY
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: shop-$N}
spec:
  gatewayClassName: portcullis
  listeners:
  - {name: https, protocol: HTTPS, port: 443, hostname: app$N.shop.test, tls: {certificateRefs: [{name: tls-$N}]}}
