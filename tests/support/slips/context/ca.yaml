apiVersion: v1
kind: ConfigMap
metadata: {name: ca-$N, namespace: shop-$N}
data:
  ca.crt: |
    $CA
