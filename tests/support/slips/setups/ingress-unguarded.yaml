# A public site with TLS and two paths.
# context: app certificate
# working: https://app$N.shop.test/
# working: https://app$N.shop.test/api
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: site-$N
  namespace: shop-$N
  labels:
    team: shop
  annotations:
    portcullis.dev/proxy-read-timeout: "30"
spec:
  ingressClassName: portcullis
  tls:
  - hosts: [app$N.shop.test]
    secretName: tls-$N
  rules:
  - host: app$N.shop.test
    http:
      paths:
      - path: /
        pathType: Exact
        backend:
          service:
            name: app-$N
            port:
              name: http
      - path: /api
        pathType: Prefix
        backend:
          service: {name: app-$N, port: {number: 80}}
