---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: auth
  namespace: shop
  annotations:
    nginx.ingress.kubernetes.io/modsecurity-snippet: SecRuleEngine On
spec:
  rules:
  - host: "auth.test"
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: web, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: typo
  namespace: shop
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-sise: 8m
spec:
  rules:
  - host: "typo.test"
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: web, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: snippet
  namespace: shop
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: "auth_basic staff;"
spec:
  rules:
  - host: "snippet.test"
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: web, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: value
  namespace: shop
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: much
spec:
  rules:
  - host: "value.test"
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: web, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: list
  namespace: shop
  annotations:
    nginx.ingress.kubernetes.io/whitelist-source-range: 10.0.0.0/33
    nginx.ingress.kubernetes.io/enable-cors: "true"
    nginx.ingress.kubernetes.io/cors-allow-origin: shop.test
spec:
  rules:
  - host: "list.test"
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: web, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: users
  namespace: shop
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: other/users
spec:
  rules:
  - host: "users.test"
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: web, port: {number: 80}}}
