apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: open-$N, namespace: shop-$N}
spec:
  ingressClassName: portcullis
  rules:
  - host: app$N.shop.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: app-$N, port: {number: 80}}}}
