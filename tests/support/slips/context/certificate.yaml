apiVersion: v1
kind: Secret
metadata: {name: tls-$N, namespace: shop-$N}
type: kubernetes.io/tls
stringData:
  tls.crt: |
    $CERTIFICATE
  tls.key: |
    $KEY
