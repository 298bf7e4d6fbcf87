# Ingresses with annotations that few others have: external authentication, snippets, error pages, hashes. Each annotation
# is as frequent as in public ones that were looked up by such an annotation; the texts are our own.
---
# Served by oauth2-proxy in front of an application that wants to know its users.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: team-board
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "http://oauth2-proxy.auth.svc.cluster.local/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://login.example.com/oauth2/start?rd=$scheme://$host$escaped_request_uri"
    nginx.ingress.kubernetes.io/auth-response-headers: "X-Auth-Request-User,X-Auth-Request-Email"
    nginx.ingress.kubernetes.io/proxy-buffer-size: "16k"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [board.example.com], secretName: team-board-tls }]
  rules:
  - host: board.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: board, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: metrics-viewer
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "https://$host/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://$host/oauth2/start?rd=$escaped_request_uri"
    nginx.ingress.kubernetes.io/auth-response-headers: "X-Auth-Request-User"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [viewer.example.com], secretName: metrics-viewer-tls }]
  rules:
  - host: viewer.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: viewer, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: metrics-viewer-oauth2
spec:
  ingressClassName: nginx
  rules:
  - host: viewer.example.com
    http:
      paths:
      - { path: /oauth2, pathType: Prefix, backend: { service: { name: oauth2-proxy, port: { number: 4180 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: machine-api
  annotations:
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "5"
    nginx.ingress.kubernetes.io/auth-url: "http://token-check.auth.svc.cluster.local:8080/verify"
    nginx.ingress.kubernetes.io/auth-method: "GET"
    nginx.ingress.kubernetes.io/auth-response-headers: "X-Account-Id,X-Account-Plan"
    nginx.ingress.kubernetes.io/limit-rps: "50"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [machines.example.com], secretName: machine-api-tls }]
  rules:
  - host: machines.example.com
    http:
      paths:
      - { path: /v1, pathType: Prefix, backend: { service: { name: machines, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: file-drop
  annotations:
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/auth-url: "http://token-check.auth.svc.cluster.local:8080/uploads"
    nginx.ingress.kubernetes.io/auth-method: "POST"
    nginx.ingress.kubernetes.io/proxy-body-size: "2g"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "1800"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "1800"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [drop.example.com], secretName: file-drop-tls }]
  rules:
  - host: drop.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: drop, port: { number: 8080 } } } }
---
# The answer of the authentication is kept for some minutes.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: video-archive
  annotations:
    nginx.ingress.kubernetes.io/proxy-read-timeout: "600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "600"
    nginx.ingress.kubernetes.io/auth-url: "http://sessions.media.svc.cluster.local/check"
    nginx.ingress.kubernetes.io/auth-cache-key: "$cookie_session$http_authorization"
    nginx.ingress.kubernetes.io/auth-cache-duration: "200 202 5m, 401 30s"
    nginx.ingress.kubernetes.io/auth-response-headers: "X-User-Id"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [videos.example.com], secretName: video-archive-tls }]
  rules:
  - host: videos.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: videos, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: forum
  annotations:
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/auth-url: "http://authelia.auth.svc.cluster.local/api/authz/auth-request"
    nginx.ingress.kubernetes.io/auth-signin: "https://auth.example.com/?rm=$request_method"
    nginx.ingress.kubernetes.io/auth-response-headers: "Remote-User,Remote-Name,Remote-Email,Remote-Groups"
    nginx.ingress.kubernetes.io/auth-always-set-cookie: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [forum.example.com], secretName: forum-tls }]
  rules:
  - host: forum.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: forum, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: lab-notebook
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "https://sso.example.com/outpost.goauthentik.io/auth/nginx"
    nginx.ingress.kubernetes.io/auth-signin: "https://sso.example.com/outpost.goauthentik.io/start?rd=$escaped_request_uri"
    nginx.ingress.kubernetes.io/websocket-services: "lab"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [lab.example.com], secretName: lab-notebook-tls }]
  rules:
  - host: lab.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: lab, port: { number: 8888 } } } }
---
# The user's token goes on to the application.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: cluster-console
  annotations:
    nginx.ingress.kubernetes.io/proxy-buffer-size: "32k"
    nginx.ingress.kubernetes.io/proxy-buffers-number: "4"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
    nginx.ingress.kubernetes.io/auth-url: "https://$host/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://$host/oauth2/start?rd=$escaped_request_uri"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/configuration-snippet: |
      auth_request_set $token $upstream_http_authorization;
      proxy_set_header Authorization $token;
spec:
  ingressClassName: nginx
  tls: [{ hosts: [console.example.com], secretName: cluster-console-tls }]
  rules:
  - host: console.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: console, port: { number: 443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: cluster-console-oauth2
spec:
  ingressClassName: nginx
  rules:
  - host: console.example.com
    http:
      paths:
      - { path: /oauth2, pathType: Prefix, backend: { service: { name: oauth2-proxy, port: { number: 4180 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: expenses
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "20m"
    nginx.ingress.kubernetes.io/auth-url: "http://oauth2-proxy.auth.svc.cluster.local/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://login.example.com/oauth2/start?rd=https://$host$request_uri"
    nginx.ingress.kubernetes.io/auth-response-headers: "X-Auth-Request-Access-Token"
    nginx.ingress.kubernetes.io/configuration-snippet: |
      proxy_set_header X-Forwarded-Access-Token $http_x_auth_request_access_token;
spec:
  ingressClassName: nginx
  tls: [{ hosts: [expenses.example.com], secretName: expenses-tls }]
  rules:
  - host: expenses.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: expenses, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: time-sheets
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "http://oauth2-proxy.auth.svc.cluster.local/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-response-headers: "X-Auth-Request-User"
    nginx.ingress.kubernetes.io/configuration-snippet: |
      more_set_headers "Cache-Control: no-store";
spec:
  ingressClassName: nginx
  tls: [{ hosts: [hours.example.com], secretName: time-sheets-tls }]
  rules:
  - host: hours.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: hours, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: device-portal
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "http://device-check.iot.svc.cluster.local/check"
    nginx.ingress.kubernetes.io/auth-snippet: |
      proxy_set_header X-Device-Serial $http_x_device_serial;
    nginx.ingress.kubernetes.io/auth-cache-key: "$http_x_device_serial"
    nginx.ingress.kubernetes.io/auth-response-headers: "X-Device-Owner"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [devices.example.com], secretName: device-portal-tls }]
  rules:
  - host: devices.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: devices, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: tenant-admin
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "http://tenant-check.auth.svc.cluster.local/check"
    nginx.ingress.kubernetes.io/auth-signin: "https://login.example.com/"
    nginx.ingress.kubernetes.io/auth-method: "HEAD"
    nginx.ingress.kubernetes.io/auth-proxy-set-headers: "default/tenant-check-headers"
    nginx.ingress.kubernetes.io/auth-snippet: |
      proxy_set_header X-Tenant $host;
spec:
  ingressClassName: nginx
  tls: [{ hosts: [tenants-admin.example.com], secretName: tenant-admin-tls }]
  rules:
  - host: tenants-admin.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: tenant-admin, port: { number: 8080 } } } }
---
# Header fields by snippet.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: bank-page
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: |
      more_set_headers "Strict-Transport-Security: max-age=63072000; includeSubDomains; preload";
      more_set_headers "X-Frame-Options: SAMEORIGIN";
      more_set_headers "Referrer-Policy: strict-origin-when-cross-origin";
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [bank.example.com], secretName: bank-page-tls }]
  rules:
  - host: bank.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: bank, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: clinic
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "10m"
    nginx.ingress.kubernetes.io/configuration-snippet: |
      add_header Content-Security-Policy "default-src 'self'; img-src 'self' data:" always;
      add_header Permissions-Policy "camera=(), microphone=()" always;
    nginx.ingress.kubernetes.io/hsts: "true"
    nginx.ingress.kubernetes.io/hsts-max-age: "31536000"
    nginx.ingress.kubernetes.io/hsts-include-subdomains: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [clinic.example.com], secretName: clinic-tls }]
  rules:
  - host: clinic.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: clinic, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: embedded-map
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: |
      more_clear_headers "X-Frame-Options";
    nginx.ingress.kubernetes.io/enable-cors: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "4m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [map.example.com], secretName: embedded-map-tls }]
  rules:
  - host: map.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: map, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: live-scores
  annotations:
    nginx.ingress.kubernetes.io/session-cookie-name: "seat"
    nginx.ingress.kubernetes.io/configuration-snippet: |
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection "upgrade";
    nginx.ingress.kubernetes.io/websocket-services: "scores"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [scores.example.com], secretName: live-scores-tls }]
  rules:
  - host: scores.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: scores, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: collaboration
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: |
      proxy_set_header X-Forwarded-Proto https;
    nginx.ingress.kubernetes.io/websocket-services: "collab"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "7200"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "7200"
    nginx.ingress.kubernetes.io/upstream-hash-by: "$arg_room"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [docs-live.example.com], secretName: collaboration-tls }]
  rules:
  - host: docs-live.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: collab, port: { number: 1234 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: build-cache
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: |
      proxy_set_header X-Real-IP $remote_addr;
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "10"
    nginx.ingress.kubernetes.io/client-max-body-size: "0"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [cache.example.com], secretName: build-cache-tls }]
  rules:
  - host: cache.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: cache, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: search-pages
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: |
      more_set_headers "X-Robots-Tag: noindex";
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [pages.example.com], secretName: search-pages-tls }]
  rules:
  - host: pages.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: pages, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: old-backend
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: |
      proxy_ssl_name "mainframe.internal.example.com";
      proxy_ssl_server_name on;
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/upstream-vhost: "mainframe.internal.example.com"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [mainframe.example.com], secretName: old-backend-tls }]
  rules:
  - host: mainframe.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: mainframe, port: { number: 8443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: catalogue
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
    nginx.ingress.kubernetes.io/server-snippet: |
      add_header X-Content-Type-Options nosniff always;
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "8m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [catalogue.example.com], secretName: catalogue-tls }]
  rules:
  - host: catalogue.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: catalogue, port: { number: 8080 } } } }
---
# Redirects, and paths that are closed, by snippet.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: moved-blog
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/configuration-snippet: |
      rewrite ^/archive/(.*)$ /posts/$1 permanent;
spec:
  ingressClassName: nginx
  tls: [{ hosts: [weblog.example.com], secretName: moved-blog-tls }]
  rules:
  - host: weblog.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: weblog, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: actuator
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: |
      location ~* ^/actuator {
        deny all;
        return 403;
      }
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "120"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [orders.example.com], secretName: actuator-tls }]
  rules:
  - host: orders.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: orders, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: health-pages
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: |
      location = /healthz {
        return 200 "ok";
      }
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "16m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [fleet.example.com], secretName: health-pages-tls }]
  rules:
  - host: fleet.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: fleet, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: partner-shop
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: |
      if ($http_user_agent ~* "(scrapy|python-requests)") {
        return 403;
      }
    nginx.ingress.kubernetes.io/limit-rps: "10"
    nginx.ingress.kubernetes.io/limit-connections: "20"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [partner-shop.example.com], secretName: partner-shop-tls }]
  rules:
  - host: partner-shop.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: partner-shop, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: maintenance
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: |
      set $closed 0;
      if ($http_x_preview != "yes") {
        set $closed 1;
      }
    nginx.ingress.kubernetes.io/configuration-snippet: |
      if ($closed) {
        return 503;
      }
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [booking.example.com], secretName: maintenance-tls }]
  rules:
  - host: booking.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: booking, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: geo-shop
  annotations:
    nginx.ingress.kubernetes.io/server-snippet: |
      set $market "eu";
      if ($http_cf_ipcountry = "US") {
        set $market "us";
      }
    nginx.ingress.kubernetes.io/configuration-snippet: |
      proxy_set_header X-Market $market;
    nginx.ingress.kubernetes.io/custom-http-errors: "502,503"
    nginx.ingress.kubernetes.io/default-backend: "error-pages"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [travel.example.com], secretName: geo-shop-tls }]
  rules:
  - host: travel.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: travel, port: { number: 8080 } } } }
---
# Sessions and caches that need the same endpoint.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: video-calls
  annotations:
    nginx.ingress.kubernetes.io/upstream-hash-by: "$arg_room"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
    nginx.ingress.kubernetes.io/websocket-services: "calls"
    nginx.ingress.kubernetes.io/connection-proxy-header: "keep-alive"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [calls.example.com], secretName: video-calls-tls }]
  rules:
  - host: calls.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: calls, port: { number: 8443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: image-resizer
  annotations:
    nginx.ingress.kubernetes.io/upstream-hash-by: "$request_uri"
    nginx.ingress.kubernetes.io/proxy-buffers-number: "8"
    nginx.ingress.kubernetes.io/proxy-buffer-size: "16k"
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "5"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [images.example.com], secretName: image-resizer-tls }]
  rules:
  - host: images.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: resizer, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: event-stream
  annotations:
    nginx.ingress.kubernetes.io/websocket-services: "events"
    nginx.ingress.kubernetes.io/upstream-hash-by: "$http_x_client_id"
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "86400"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "86400"
    nginx.ingress.kubernetes.io/connection-proxy-header: "keep-alive"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [events.example.com], secretName: event-stream-tls }]
  rules:
  - host: events.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: events, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: language-models
  annotations:
    nginx.ingress.kubernetes.io/upstream-hash-by: "$http_x_session_id"
    nginx.ingress.kubernetes.io/load-balance: "ewma"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "900"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "900"
    nginx.ingress.kubernetes.io/proxy-body-size: "32m"
    nginx.ingress.kubernetes.io/upstream-keepalive-timeout: "300"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [llm.example.com], secretName: language-models-tls }]
  rules:
  - host: llm.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: llm, port: { number: 8000 } } } }
---
# Error pages of their own.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: museum
  annotations:
    nginx.ingress.kubernetes.io/custom-http-errors: "404,500,502,503"
    nginx.ingress.kubernetes.io/default-backend: "error-pages"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [museum.example.com], secretName: museum-tls }]
  rules:
  - host: museum.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: museum, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: theatre
  annotations:
    nginx.ingress.kubernetes.io/custom-http-errors: "404,503"
    nginx.ingress.kubernetes.io/default-backend: "error-pages"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [theatre.example.com], secretName: theatre-tls }]
  rules:
  - host: theatre.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: theatre, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: timetable
  annotations:
    nginx.ingress.kubernetes.io/custom-http-errors: "503"
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "3"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "20"
    nginx.ingress.kubernetes.io/circuit-breaker: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [timetable.example.com], secretName: timetable-tls }]
  rules:
  - host: timetable.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: timetable, port: { number: 8080 } } } }
---
# A PHP application without a web server of its own.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: php-forum
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "FCGI"
    nginx.ingress.kubernetes.io/fastcgi-index: "index.php"
    nginx.ingress.kubernetes.io/fastcgi-params-configmap: "default/php-parameters"
spec:
  ingressClassName: nginx
  rules:
  - host: php.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: php-fpm, port: { number: 9000 } } } }
---
# Limits, CORS and sessions.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: open-data
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
    nginx.ingress.kubernetes.io/enable-cors: "true"
    nginx.ingress.kubernetes.io/cors-allow-origin: "https://maps.example.com,https://www.example.com"
    nginx.ingress.kubernetes.io/cors-allow-credentials: "false"
    nginx.ingress.kubernetes.io/cors-max-age: "3600"
    nginx.ingress.kubernetes.io/limit-rps: "25"
    nginx.ingress.kubernetes.io/limit-burst-multiplier: "4"
    nginx.ingress.kubernetes.io/limit-whitelist: "10.0.0.0/8"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [data.example.com], secretName: open-data-tls }]
  rules:
  - host: data.example.com
    http:
      paths:
      - { path: '/v1(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: data, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: quota-api
  annotations:
    nginx.ingress.kubernetes.io/proxy-read-timeout: "30"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "30"
    nginx.ingress.kubernetes.io/limit-rps: "5"
    nginx.ingress.kubernetes.io/limit-connections: "5"
    nginx.ingress.kubernetes.io/rate-limit: "100"
    nginx.ingress.kubernetes.io/rate-limit-window: "1m"
    nginx.ingress.kubernetes.io/enable-cors: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [quota.example.com], secretName: quota-api-tls }]
  rules:
  - host: quota.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: quota, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: login-api
  annotations:
    nginx.ingress.kubernetes.io/limit-rps: "3"
    nginx.ingress.kubernetes.io/limit-rpm: "60"
    nginx.ingress.kubernetes.io/rate-limit: "10"
    nginx.ingress.kubernetes.io/rate-limit-window: "1m"
    nginx.ingress.kubernetes.io/proxy-body-size: "64k"
    nginx.ingress.kubernetes.io/hsts: "true"
    nginx.ingress.kubernetes.io/hsts-max-age: "63072000"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [login-api.example.com], secretName: login-api-tls }]
  rules:
  - host: login-api.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: login-api, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: upload-api
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
    nginx.ingress.kubernetes.io/proxy-body-size: "5g"
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "60"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "1800"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "1800"
    nginx.ingress.kubernetes.io/rate-limit: "20"
    nginx.ingress.kubernetes.io/rate-limit-window: "1m"
    nginx.ingress.kubernetes.io/limit-connections: "4"
    nginx.ingress.kubernetes.io/enable-cors: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [uploads.example.com], secretName: upload-api-tls }]
  rules:
  - host: uploads.example.com
    http:
      paths:
      - { path: '/files(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: uploads, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: warehouse
  annotations:
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/affinity: "cookie"
    nginx.ingress.kubernetes.io/affinity-mode: "persistent"
    nginx.ingress.kubernetes.io/session-cookie-name: "WAREHOUSE"
    nginx.ingress.kubernetes.io/session-cookie-expires: "86400"
    nginx.ingress.kubernetes.io/session-cookie-max-age: "86400"
    nginx.ingress.kubernetes.io/whitelist-source-range: "10.0.0.0/8,203.0.113.0/24"
    nginx.ingress.kubernetes.io/auth-type: "basic"
    nginx.ingress.kubernetes.io/auth-secret: "warehouse-users"
    nginx.ingress.kubernetes.io/auth-realm: "Warehouse"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [warehouse.example.com], secretName: warehouse-tls }]
  rules:
  - host: warehouse.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: warehouse, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: helpdesk
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/affinity: "cookie"
    nginx.ingress.kubernetes.io/session-cookie-name: "helpdesk"
    nginx.ingress.kubernetes.io/session-cookie-expires: "3600"
    nginx.ingress.kubernetes.io/session-cookie-max-age: "3600"
    nginx.ingress.kubernetes.io/proxy-body-size: "25m"
    nginx.ingress.kubernetes.io/enable-underscores-in-headers: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [helpdesk.example.com], secretName: helpdesk-tls }]
  rules:
  - host: helpdesk.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: helpdesk, port: { number: 3000 } } } }
