apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { namespace: shop, name: web }
spec:
  ingressClassName: nginx
  tls: [{ hosts: [shop.example.com], secretName: tls }]
  rules:
  - host: shop.example.com
    http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  namespace: shop
  name: admin
  annotations:
    nginx.ingress.kubernetes.io/whitelist-source-range: 127.1.1.0/24
spec:
  ingressClassName: nginx
  tls: [{ hosts: [shop.example.com], secretName: tls }]
  rules:
  - host: shop.example.com
    http: { paths: [{ path: /admin, pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }] }
---
# Another team shares the host.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { namespace: stories, name: web }
spec:
  ingressClassName: nginx
  rules:
  - host: shop.example.com
    http: { paths: [{ path: /stories, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
---
# The wiki is in both classes, and requires a password only from outside.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  namespace: wiki
  name: outside
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: users
spec:
  ingressClassName: nginx
  tls: [{ hosts: [wiki.example.com], secretName: tls }]
  rules:
  - host: wiki.example.com
    http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { namespace: wiki, name: office }
spec:
  ingressClassName: internal
  tls: [{ hosts: [wiki.example.com], secretName: tls }]
  rules:
  - host: wiki.example.com
    http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { namespace: payroll, name: web }
spec:
  ingressClassName: internal
  tls: [{ hosts: [payroll.example.com], secretName: tls }]
  rules:
  - host: payroll.example.com
    http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  namespace: payroll
  name: admin
  annotations:
    nginx.ingress.kubernetes.io/whitelist-source-range: 127.1.1.10/32
spec:
  ingressClassName: internal
  tls: [{ hosts: [payroll.example.com], secretName: tls }]
  rules:
  - host: payroll.example.com
    http: { paths: [{ path: /admin, pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }] }
---
apiVersion: v1
kind: Secret
metadata: { namespace: wiki, name: users }
stringData: { auth: "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=" }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { namespace: shop, name: from-ingress }
spec:
  podSelector: {}
  ingress:
  - from:
    - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: ingress-nginx } }
      podSelector: { matchLabels: { app.kubernetes.io/name: ingress-nginx } }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { namespace: payroll, name: from-ingress }
spec:
  podSelector: {}
  ingress:
  - from:
    - namespaceSelector: {}
      podSelector: { matchLabels: { app.kubernetes.io/instance: internal-ingress-nginx } }
---
# No Service selects this label, so the new pods can have it too.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { namespace: wiki, name: from-ingress }
spec:
  podSelector: {}
  ingress:
  - from:
    - namespaceSelector: {}
      podSelector: { matchLabels: { network.example/role: ingress } }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { namespace: ingress-nginx, name: deny-all }
spec: { podSelector: {}, policyTypes: [Ingress] }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { namespace: ingress-nginx, name: from-clients }
spec:
  podSelector: { matchLabels: { app.kubernetes.io/name: ingress-nginx } }
  ingress: [{ ports: [{ port: 80 }, { port: 443 }] }]
