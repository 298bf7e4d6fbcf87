# One Ingress for each difference, and one without any.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: unchanged
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: 8m
    nginx.ingress.kubernetes.io/websocket-services: web
spec:
  ingressClassName: nginx
  tls: [{ hosts: [www.example.com], secretName: www-tls }]
  rules:
  - host: www.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: other-class
spec:
  ingressClassName: internal
  rules:
  - host: internal.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: snippet
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: |
      location /metrics { auth_basic staff; }
spec:
  ingressClassName: nginx
  rules:
  - host: shop.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: shop, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: same-host-as-snippet
spec:
  ingressClassName: nginx
  rules:
  - host: shop.example.com
    http:
      paths:
      - { path: /api, pathType: Prefix, backend: { service: { name: shop-api, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: look-ahead
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: look-ahead.example.com
    http:
      paths:
      - { path: '/(?!admin).*', pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: without-effect
  annotations:
    nginx.ingress.kubernetes.io/proxy-max-temp-file-size: 1m
spec:
  ingressClassName: nginx
  rules:
  - host: files.example.com
    http:
      paths:
      - { path: /a, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
      - { path: /b, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: paths
spec:
  ingressClassName: nginx
  rules:
  - host: paths.example.com
    http:
      paths:
      - { path: /swagger, pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }
      - { path: /docs/, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: alternatives
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: alternatives.example.com
    http:
      paths:
      - { path: /img|/css, pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: app-root
  annotations:
    nginx.ingress.kubernetes.io/app-root: /shop
spec:
  ingressClassName: nginx
  rules:
  - host: app-root.example.com
    http:
      paths:
      - { path: /shop, pathType: Prefix, backend: { service: { name: shop, port: { number: 80 } } } }
---
apiVersion: v1
kind: Secret
metadata:
  name: users
stringData:
  auth: |
    operator:{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI=
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: password
  annotations:
    nginx.ingress.kubernetes.io/auth-secret: users
spec:
  ingressClassName: nginx
  rules:
  - host: password.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: client-certificates
  annotations:
    nginx.ingress.kubernetes.io/auth-tls-secret: default/clients
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [clients.example.com], secretName: clients-tls }]
  rules:
  - host: clients.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: cors-and-sessions
  annotations:
    nginx.ingress.kubernetes.io/enable-cors: "true"
    nginx.ingress.kubernetes.io/affinity: cookie
    nginx.ingress.kubernetes.io/x-forwarded-prefix: /api
spec:
  ingressClassName: nginx
  rules:
  - host: api.example.com
    http:
      paths:
      - { path: /api, pathType: Prefix, backend: { service: { name: api, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: main
spec:
  ingressClassName: nginx
  rules:
  - host: canary.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
      - { path: /help, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: canary
  annotations:
    nginx.ingress.kubernetes.io/canary: "true"
    nginx.ingress.kubernetes.io/canary-weight: "10"
spec:
  ingressClassName: nginx
  rules:
  - host: canary.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web-next, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: login-cache
  annotations:
    nginx.ingress.kubernetes.io/auth-url: http://login.default.svc.cluster.local/check
    nginx.ingress.kubernetes.io/auth-cache-key: $arg_token
    nginx.ingress.kubernetes.io/auth-signin: https://login.example.com/
    nginx.ingress.kubernetes.io/custom-http-errors: "401"
spec:
  ingressClassName: nginx
  rules:
  - host: reports.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
