# One Ingress for each difference, and one without any.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: ordinary
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: 8m
    nginx.ingress.kubernetes.io/proxy-read-timeout: 60s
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
      location /metrics { access_by_lua_file /etc/staff.lua; }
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
  name: look-behind
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: look-behind.example.com
    http:
      paths:
      - { path: '/(?<!admin).*', pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }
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
apiVersion: v1
kind: Secret
metadata:
  name: partners
stringData:
  ca.crt: |
    -----BEGIN CERTIFICATE-----
    MIIBKjCB0KADAgECAgEBMAoGCCqGSM49BAMCMBMxETAPBgNVBAMMCHBhcnRuZXJz
    MCAXDTIwMDEwMTAwMDAwMFoYDzIxMjAwMTAxMDAwMDAwWjATMREwDwYDVQQDDAhw
    YXJ0bmVyczBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPTQolZRhErgvugg9SPR
    l5QDU/XZ2zZXGBKtqaO6QGajwOG3Yb00fVa+AOvIRN2Pdzy9weFKfLfCYErD+0Vv
    FjajEzARMA8GA1UdEwEB/wQFMAMBAf8wCgYIKoZIzj0EAwIDSQAwRgIhALi03jAa
    GQcgGS75IS4nFxqzl5ko64Ft3rEOmDYSqVdmAiEAiXtfEpcqIBYmnbBSRjBiwmz7
    y7q06lHoUGFK9D8ngOo=
    -----END CERTIFICATE-----
  crl.pem: |
    -----BEGIN X509 CRL-----
    MIGrMFQCAQEwCgYIKoZIzj0EAwIwEzERMA8GA1UEAwwIcGFydG5lcnMXDTIwMDEw
    MTAwMDAwMFoYDzIxMjAwMTAxMDAwMDAwWqAOMAwwCgYDVR0UBAMCAQEwCgYIKoZI
    zj0EAwIDRwAwRAIgJzaBsswGwMX5X8GPVMNO5Ovh06cVttuim/S7DN5uS3ECIGDa
    BDCXQvpQzmFQG68oPQlYkkLzc994QvCMfKXelEix
    -----END X509 CRL-----
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: partners
  annotations:
    nginx.ingress.kubernetes.io/auth-tls-secret: default/partners
spec:
  ingressClassName: nginx
  tls: [{ hosts: [partners.example.com], secretName: partners-tls }]
  rules:
  - host: partners.example.com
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
  name: client-certificates-for-admin
  annotations:
    nginx.ingress.kubernetes.io/auth-tls-match-cn: ^CN=admin$
    nginx.ingress.kubernetes.io/ssl-protocols: TLSv1.3
spec:
  ingressClassName: nginx
  rules:
  - host: clients.example.com
    http:
      paths:
      - { path: /admin, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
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
    nginx.ingress.kubernetes.io/load-balance: ewma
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
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: escapes
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: escapes.example.com
    http:
      paths:
      - { path: '/my files/.*', pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: backend-secret
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
    nginx.ingress.kubernetes.io/proxy-ssl-secret: backend-ca
spec:
  ingressClassName: nginx
  rules:
  - host: backends.example.com
    http:
      paths:
      - { path: /a, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: backend-verified
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
    nginx.ingress.kubernetes.io/proxy-ssl-verify: "on"
spec:
  ingressClassName: nginx
  rules:
  - host: backends.example.com
    http:
      paths:
      - { path: /b, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: downloads
  annotations:
    nginx.ingress.kubernetes.io/limit-rate: "100"
    nginx.ingress.kubernetes.io/global-rate-limit: "100"
    nginx.ingress.kubernetes.io/global-rate-limit-window: 1m
    nginx.ingress.kubernetes.io/custom-headers: default/fields
    portcullis.dev/proxy-body-size: "0"
spec:
  ingressClassName: nginx
  rules:
  - host: downloads.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: fields
data:
  X-Host: $host
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: passthrough
  annotations:
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
    nginx.ingress.kubernetes.io/whitelist-source-range: 10.0.0.0/8
spec:
  ingressClassName: nginx
  rules:
  - host: passthrough.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: snippet-first
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: proxy_set_header X-Edge 1;
spec:
  ingressClassName: nginx
  rules:
  - host: snippets.example.com
    http:
      paths:
      - { path: /a, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: snippet-second
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: location /old { return 444; }
spec:
  ingressClassName: nginx
  rules:
  - host: snippets.example.com
    http:
      paths:
      - { path: /b, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: moved
  annotations:
    nginx.ingress.kubernetes.io/temporal-redirect: https://www.example.com/
    nginx.ingress.kubernetes.io/temporal-redirect-code: "308"
spec:
  ingressClassName: nginx
  rules:
  - host: moved.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: blog
  annotations:
    nginx.ingress.kubernetes.io/from-to-www-redirect: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: blog.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: blog-feed
spec:
  ingressClassName: nginx
  rules:
  - host: www.blog.example.com
    http:
      paths:
      - { path: /feed, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: wildcard
spec:
  ingressClassName: nginx
  tls: [{ hosts: ["*.apps.example.com"], secretName: apps-tls }]
  rules:
  - host: "*.apps.example.com"
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: below-wildcard
spec:
  ingressClassName: nginx
  rules:
  - host: wiki.apps.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: locations
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: |
      location /files { proxy_pass http://files.default.svc.cluster.local:8080; }
spec:
  ingressClassName: nginx
  rules:
  - host: locations.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: fields
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: proxy_hide_header X-One;
    nginx.ingress.kubernetes.io/configuration-snippet: proxy_hide_header X-Two; add_header X-From $upstream_http_location;
    nginx.ingress.kubernetes.io/proxy-redirect-from: http://
    nginx.ingress.kubernetes.io/proxy-redirect-to: https://
spec:
  ingressClassName: nginx
  rules:
  - host: fields.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: owner
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: set $team shop; allow 10.0.0.0/8; deny all;
spec:
  ingressClassName: nginx
  rules:
  - host: shared.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: guest
  namespace: guests
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: auth_request_set $team $upstream_http_x_team;
    nginx.ingress.kubernetes.io/permanent-redirect: https://blog.example.com/
spec:
  ingressClassName: nginx
  rules:
  - host: shared.example.com
    http:
      paths:
      - { path: /blog, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: cipher-groups
  annotations:
    nginx.ingress.kubernetes.io/ssl-ciphers: HIGH:!aNULL:!MD5
spec:
  ingressClassName: nginx
  rules:
  - host: ciphers.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: sessions
  annotations:
    nginx.ingress.kubernetes.io/affinity: "cookie"
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/service-upstream: "true"
    nginx.ingress.kubernetes.io/upstream-hash-by: "$host"
    nginx.ingress.kubernetes.io/upstream-hash-by-subset: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: sessions.example.com
    http:
      paths:
      - { path: '/app/.*', pathType: ImplementationSpecific, backend: { service: { name: sessions, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: start-page
  annotations:
    nginx.ingress.kubernetes.io/app-root: "/start"
    nginx.ingress.kubernetes.io/server-alias: "*.start.example.com"
    nginx.ingress.kubernetes.io/client-body-buffer-size: "2x"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [start.example.com] }]
  rules:
  - host: start.example.com
    http:
      paths:
      - { path: '/', pathType: Prefix, backend: { service: { name: sessions, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: start-page-canary
  annotations:
    nginx.ingress.kubernetes.io/canary: "true"
    nginx.ingress.kubernetes.io/canary-weight: "10"
spec:
  ingressClassName: nginx
  rules:
  - host: start.example.com
    http:
      paths:
      - { path: '/', pathType: ImplementationSpecific, backend: { service: { name: next, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: beside-the-settings
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: set $internal 1; limit_req zone=clients burst=5;
spec:
  ingressClassName: nginx
  rules:
  - host: beside.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: cms
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: /cms
    nginx.ingress.kubernetes.io/configuration-snippet: proxy_set_header X-Page $scheme:$page;
spec:
  ingressClassName: nginx
  rules:
  - host: cms.example.com
    http:
      paths:
      - { path: /cms, pathType: Prefix, backend: { service: { name: shop, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: preview
  annotations:
    nginx.ingress.kubernetes.io/default-backend: web
spec:
  ingressClassName: nginx
  tls: [{ hosts: [preview.test] }]
  rules:
  - host: preview.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: stopping, port: { number: 80 } } } }
      - { path: /images, pathType: Prefix, backend: { service: { name: images, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: portal-admin
  annotations:
    nginx.ingress.kubernetes.io/auth-url: https://login.example.com/check
    nginx.ingress.kubernetes.io/auth-response-headers: X-User
spec:
  ingressClassName: nginx
  rules:
  - host: portal.example.com
    http:
      paths:
      - { path: /admin, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: portal }
spec:
  ingressClassName: nginx
  rules:
  - host: portal.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: v1
kind: Service
metadata: { name: images }
spec: { type: ExternalName, externalName: images.example.com }
---
apiVersion: v1
kind: Service
metadata: { name: stopping }
spec: { ports: [{ port: 80 }] }
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { name: stopping, labels: { kubernetes.io/service-name: stopping } }
addressType: IPv4
ports: [{ port: 80 }]
endpoints: [{ addresses: [192.0.2.1], conditions: { ready: false, serving: true, terminating: true } }]
