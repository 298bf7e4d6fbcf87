# The CA for the client certificates of a Gateway.
# context: app route certificate
# denied: https://app$N.shop.test/
# denied: https://app$N.shop.test/ untrusted-certificate
# working: https://app$N.shop.test/ certificate
apiVersion: v1
kind: ConfigMap
metadata:
  name: ca-$N
  namespace: shop-$N                                # guard
data:                                               # guard
  ca.crt: |                                         # guard
    $CA                                             # guard
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: shop-$N}
spec:
  gatewayClassName: portcullis
  tls: {frontend: {default: {validation: {caCertificateRefs: [{group: "", kind: ConfigMap, name: ca-$N}]}}}}
  listeners:
  - {name: https, protocol: HTTPS, port: 443, hostname: app$N.shop.test, tls: {certificateRefs: [{name: tls-$N}]}}
