# Only one path of one host is published.
# context: app
# denied: http://app$N.shop.test/admin
# denied: http://other$N.shop.test/public$N
# working: http://app$N.shop.test/public$N/logo
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: public-$N
  namespace: shop-$N
spec:
  ingressClassName: portcullis
  rules:
  - host: app$N.shop.test
    http:
      paths:
      - path: /public$N
        pathType: Prefix
        backend:
          service:
            name: app-$N
            port:
              number: 80
