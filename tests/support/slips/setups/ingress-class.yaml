# The class of an Ingress. Those of another class are not served.
# context: app
# denied: http://other$N.shop.test/
# working: http://app$N.shop.test/
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: public-$N
  annotations:
    ingressclass.kubernetes.io/is-default-class: "false"
spec:
  controller: portcullis.dev/ingress-controller
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: site-$N, namespace: shop-$N}
spec:
  ingressClassName: public-$N
  rules:
  - host: app$N.shop.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: app-$N, port: {number: 80}}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: other-$N, namespace: shop-$N}
spec:
  ingressClassName: internal-$N
  rules:
  - host: other$N.shop.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: app-$N, port: {number: 80}}}}
