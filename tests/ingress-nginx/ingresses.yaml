# Ingresses as users of ingress-nginx have them. Each annotation is as frequent as in public ones; the texts are our own.
---
# Web shop with a separate API path.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "20m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [shop.example.com], secretName: shop-tls }]
  rules:
  - host: shop.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: storefront, port: { number: 80 } } } }
      - { path: /api, pathType: Prefix, backend: { service: { name: orders, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: wiki
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "50m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [wiki.example.com], secretName: wiki-tls }]
  rules:
  - host: wiki.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: wiki, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: blog
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [blog.example.com], secretName: blog-tls }]
  rules:
  - host: blog.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: blog, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: landing
  annotations:
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [www.example.com], secretName: landing-tls }]
  rules:
  - host: www.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: landing, port: { number: 80 } } } }
---
# Two services below one host, as in many tutorials.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: fruit
  annotations:
    kubernetes.io/ingress.class: nginx
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  rules:
  - host: fruit.example.test
    http:
      paths:
      - { path: /apple, pathType: Prefix, backend: { service: { name: apple-service, port: { number: 5678 } } } }
      - { path: /banana, pathType: Prefix, backend: { service: { name: banana-service, port: { number: 5678 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: hello
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$1"
spec:
  ingressClassName: nginx
  rules:
  - host: hello.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: hello-v2
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$1"
spec:
  ingressClassName: nginx
  rules:
  - host: hello2.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 8080 } } } }
      - { path: /v2, pathType: Prefix, backend: { service: { name: web2, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: coffee
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [cafe.example.test], secretName: coffee-tls }]
  rules:
  - host: cafe.example.test
    http:
      paths:
      - { path: /tea, pathType: Prefix, backend: { service: { name: tea, port: { number: 80 } } } }
      - { path: /coffee, pathType: Prefix, backend: { service: { name: coffee, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: grafana
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [grafana.example.com], secretName: grafana-tls }]
  rules:
  - host: grafana.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: grafana, port: { number: 3000 } } } }
---
# Grafana below a path, with the prefix cut off.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: grafana-subpath
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
    nginx.ingress.kubernetes.io/use-regex: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [ops.example.com], secretName: grafana-subpath-tls }]
  rules:
  - host: ops.example.com
    http:
      paths:
      - { path: '/grafana(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: grafana, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: prometheus
  annotations:
    nginx.ingress.kubernetes.io/auth-type: "basic"
    nginx.ingress.kubernetes.io/auth-secret: "prometheus-users"
    nginx.ingress.kubernetes.io/auth-realm: "Authentication Required"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [prometheus.example.com], secretName: prometheus-tls }]
  rules:
  - host: prometheus.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: prometheus-server, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: alertmanager
  annotations:
    nginx.ingress.kubernetes.io/auth-type: "basic"
    nginx.ingress.kubernetes.io/auth-secret: "monitoring-users"
    nginx.ingress.kubernetes.io/auth-realm: "Monitoring"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [alertmanager.example.com], secretName: alertmanager-tls }]
  rules:
  - host: alertmanager.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: alertmanager, port: { number: 9093 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: kibana
  annotations:
    nginx.ingress.kubernetes.io/auth-type: "basic"
    nginx.ingress.kubernetes.io/auth-secret: "kibana-users"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [kibana.example.com], secretName: kibana-tls }]
  rules:
  - host: kibana.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: kibana, port: { number: 5601 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: elasticsearch
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/proxy-body-size: "100m"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "300"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [search.example.com], secretName: elasticsearch-tls }]
  rules:
  - host: search.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: elasticsearch-master, port: { number: 9200 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: argocd
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [argocd.example.com], secretName: argocd-tls }]
  rules:
  - host: argocd.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: argocd-server, port: { name: https } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: argocd-grpc
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "GRPC"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [grpc.argocd.example.com], secretName: argocd-grpc-tls }]
  rules:
  - host: grpc.argocd.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: argocd-server, port: { name: https } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: argocd-http
  annotations:
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [argocd.internal.example.com], secretName: argocd-http-tls }]
  rules:
  - host: argocd.internal.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: argocd-server, port: { name: http } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: argo-workflows
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [workflows.example.com], secretName: argo-workflows-tls }]
  rules:
  - host: workflows.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: argo-server, port: { number: 2746 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: dashboard
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [dashboard.example.com], secretName: dashboard-tls }]
  rules:
  - host: dashboard.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: kubernetes-dashboard-kong-proxy, port: { number: 443 } } } }
---
# From the time when the dashboard had other annotations.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: dashboard-old
  annotations:
    kubernetes.io/ingress.class: nginx
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
    nginx.ingress.kubernetes.io/add-base-url: "true"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  tls: [{ hosts: [k8s.example.test], secretName: dashboard-old-tls }]
  rules:
  - host: k8s.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: kubernetes-dashboard, port: { number: 443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: vault
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [vault.example.com], secretName: vault-tls }]
  rules:
  - host: vault.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: vault, port: { number: 8200 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: vault-ui
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [vault-ui.example.com], secretName: vault-ui-tls }]
  rules:
  - host: vault-ui.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: vault-ui, port: { number: 8200 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: keycloak
  annotations:
    nginx.ingress.kubernetes.io/proxy-buffer-size: "128k"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [login.example.com], secretName: keycloak-tls }]
  rules:
  - host: login.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: keycloak, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: keycloak-tls
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/proxy-buffer-size: "64k"
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [sso.example.com], secretName: keycloak-tls-tls }]
  rules:
  - host: sso.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: keycloak, port: { number: 8443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: nextcloud
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: "10g"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [cloud.example.com], secretName: nextcloud-tls }]
  rules:
  - host: cloud.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: nextcloud, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: registry
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "900"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "900"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [registry.example.com], secretName: registry-tls }]
  rules:
  - host: registry.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: registry, port: { number: 5000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: harbor
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [harbor.example.com], secretName: harbor-tls }]
  rules:
  - host: harbor.example.com
    http:
      paths:
      - { path: /api/, pathType: Prefix, backend: { service: { name: harbor-core, port: { number: 80 } } } }
      - { path: /service/, pathType: Prefix, backend: { service: { name: harbor-core, port: { number: 80 } } } }
      - { path: /v2/, pathType: Prefix, backend: { service: { name: harbor-core, port: { number: 80 } } } }
      - { path: /c/, pathType: Prefix, backend: { service: { name: harbor-core, port: { number: 80 } } } }
      - { path: /, pathType: Prefix, backend: { service: { name: harbor-portal, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: gitlab
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "512m"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "15"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [git.example.com], secretName: gitlab-tls }]
  rules:
  - host: git.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: gitlab-webservice, port: { number: 8181 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: gitea
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [gitea.example.com], secretName: gitea-tls }]
  rules:
  - host: gitea.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: gitea-http, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: jenkins
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "50m"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [jenkins.example.com], secretName: jenkins-tls }]
  rules:
  - host: jenkins.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: jenkins, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: sonarqube
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "64m"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [quality.example.com], secretName: sonarqube-tls }]
  rules:
  - host: quality.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: sonarqube, port: { number: 9000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: nexus
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "1g"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "600"
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "60"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "600"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [nexus.example.com], secretName: nexus-tls }]
  rules:
  - host: nexus.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: nexus, port: { number: 8081 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: minio
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [s3.example.com], secretName: minio-tls }]
  rules:
  - host: s3.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: minio, port: { number: 9000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: minio-console
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [minio.example.com], secretName: minio-console-tls }]
  rules:
  - host: minio.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: minio-console, port: { number: 9001 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: rabbitmq
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [queue.example.com], secretName: rabbitmq-tls }]
  rules:
  - host: queue.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: rabbitmq, port: { number: 15672 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: kafka-ui
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: kafka.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: kafka-ui, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: airflow
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [airflow.example.com], secretName: airflow-tls }]
  rules:
  - host: airflow.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: airflow-webserver, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: jupyterhub
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "64m"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
    nginx.ingress.kubernetes.io/websocket-services: "proxy-public"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [notebooks.example.com], secretName: jupyterhub-tls }]
  rules:
  - host: notebooks.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: proxy-public, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: mlflow
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "500m"
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: mlflow.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: mlflow, port: { number: 5000 } } } }
---
# Behind oauth2-proxy on the same host.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: traces
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "https://$host/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://$host/oauth2/start?rd=$escaped_request_uri"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [traces.example.com], secretName: traces-tls }]
  rules:
  - host: traces.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: jaeger-query, port: { number: 16686 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: traces-oauth2
spec:
  ingressClassName: nginx
  tls: [{ hosts: [traces.example.com], secretName: traces-oauth2-tls }]
  rules:
  - host: traces.example.com
    http:
      paths:
      - { path: /oauth2, pathType: Prefix, backend: { service: { name: oauth2-proxy, port: { number: 4180 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: longhorn
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "https://gatekeeper.example.com/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://gatekeeper.example.com/oauth2/start?rd=https://$host$request_uri"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [storage.example.com], secretName: longhorn-tls }]
  rules:
  - host: storage.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: longhorn-frontend, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: handbook
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "http://oauth2-proxy.auth.svc.cluster.local:4180/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://auth.example.com/oauth2/start?rd=$scheme://$host$request_uri"
    nginx.ingress.kubernetes.io/proxy-buffer-size: "16k"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [handbook.example.com], secretName: handbook-tls }]
  rules:
  - host: handbook.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: handbook, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: home-automation
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "http://authelia.auth.svc.cluster.local/api/verify"
    nginx.ingress.kubernetes.io/auth-signin: "https://auth.example.com"
    nginx.ingress.kubernetes.io/auth-response-headers: "Remote-User,Remote-Groups"
    nginx.ingress.kubernetes.io/websocket-services: "home-assistant"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [home.example.com], secretName: home-automation-tls }]
  rules:
  - host: home.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: home-assistant, port: { number: 8123 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: status-page
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "https://auth.example.com/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://auth.example.com/oauth2/start?rd=$escaped_request_uri"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [status.example.com], secretName: status-page-tls }]
  rules:
  - host: status.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: uptime, port: { number: 3001 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: reports
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "https://$host/oauth2/auth"
    nginx.ingress.kubernetes.io/auth-signin: "https://$host/oauth2/sign_in"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [reports.example.com], secretName: reports-tls }]
  rules:
  - host: reports.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: reports, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: reports-oauth2
spec:
  ingressClassName: nginx
  rules:
  - host: reports.example.com
    http:
      paths:
      - { path: /oauth2, pathType: Prefix, backend: { service: { name: oauth2-proxy, port: { number: 4180 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: pipelines
  annotations:
    nginx.ingress.kubernetes.io/auth-url: "https://vouch.example.com/validate"
    nginx.ingress.kubernetes.io/auth-signin: "https://vouch.example.com/login?url=$scheme://$http_host$request_uri"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [pipelines.example.com], secretName: pipelines-tls }]
  rules:
  - host: pipelines.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: tekton-dashboard, port: { number: 9097 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: chat
  annotations:
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-body-size: "50m"
    nginx.ingress.kubernetes.io/upstream-hash-by: "$remote_addr"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [chat.example.com], secretName: chat-tls }]
  rules:
  - host: chat.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: chat, port: { number: 8065 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: websocket-echo
  annotations:
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
    nginx.ingress.kubernetes.io/upstream-hash-by: "$binary_remote_addr"
    nginx.ingress.kubernetes.io/load-balance: "ewma"
spec:
  ingressClassName: nginx
  rules:
  - host: ws.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: echo, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: board-game
  annotations:
    nginx.ingress.kubernetes.io/affinity: "cookie"
    nginx.ingress.kubernetes.io/session-cookie-name: "route"
    nginx.ingress.kubernetes.io/session-cookie-expires: "172800"
    nginx.ingress.kubernetes.io/session-cookie-max-age: "172800"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [play.example.com], secretName: board-game-tls }]
  rules:
  - host: play.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: game, port: { number: 8000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: legacy-erp
  annotations:
    nginx.ingress.kubernetes.io/affinity: "cookie"
    nginx.ingress.kubernetes.io/session-cookie-name: "ERPNODE"
    nginx.ingress.kubernetes.io/session-cookie-expires: "28800"
    nginx.ingress.kubernetes.io/session-cookie-max-age: "28800"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [erp.example.com], secretName: legacy-erp-tls }]
  rules:
  - host: erp.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: erp, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: public-api
  annotations:
    nginx.ingress.kubernetes.io/limit-rpm: "300"
    nginx.ingress.kubernetes.io/limit-burst-multiplier: "2"
    nginx.ingress.kubernetes.io/limit-connections: "20"
    nginx.ingress.kubernetes.io/enable-cors: "true"
    nginx.ingress.kubernetes.io/cors-allow-headers: "Authorization,Content-Type"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [api.example.com], secretName: public-api-tls }]
  rules:
  - host: api.example.com
    http:
      paths:
      - { path: /v1, pathType: Prefix, backend: { service: { name: api-v1, port: { number: 8080 } } } }
      - { path: /v2, pathType: Prefix, backend: { service: { name: api-v2, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: search-api
  annotations:
    nginx.ingress.kubernetes.io/limit-rps: "20"
    nginx.ingress.kubernetes.io/limit-burst-multiplier: "3"
    nginx.ingress.kubernetes.io/limit-connections: "10"
    nginx.ingress.kubernetes.io/limit-whitelist: "10.0.0.0/8"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [find.example.com], secretName: search-api-tls }]
  rules:
  - host: find.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: search, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: signup
  annotations:
    nginx.ingress.kubernetes.io/limit-rpm: "60"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [signup.example.com], secretName: signup-tls }]
  rules:
  - host: signup.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: signup, port: { number: 8080 } } } }
---
# Names that ingress-nginx never had.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: partner-api
  annotations:
    nginx.ingress.kubernetes.io/rate-limit: "100"
    nginx.ingress.kubernetes.io/rate-limit-burst: "200"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [partners.example.com], secretName: partner-api-tls }]
  rules:
  - host: partners.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: partner-api, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: webhooks
  annotations:
    nginx.ingress.kubernetes.io/rate-limit: "50"
    nginx.ingress.kubernetes.io/proxy-body-size: "5m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [hooks.example.com], secretName: webhooks-tls }]
  rules:
  - host: hooks.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: webhooks, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: notifications
  annotations:
    nginx.ingress.kubernetes.io/rate-limit: "100"
    nginx.ingress.kubernetes.io/websocket-services: "notifications"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [push.example.com], secretName: notifications-tls }]
  rules:
  - host: push.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: notifications, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: admin
  annotations:
    nginx.ingress.kubernetes.io/whitelist-source-range: "10.0.0.0/8,192.168.0.0/16"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [admin.example.com], secretName: admin-tls }]
  rules:
  - host: admin.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: admin, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: mail-archive
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/ssl-protocols: "TLSv1.2 TLSv1.3"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [archive.example.com], secretName: mail-archive-tls }]
  rules:
  - host: archive.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: archive, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: payments
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-ciphers: "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256"
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [pay.example.com], secretName: payments-tls }]
  rules:
  - host: pay.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: payments, port: { number: 8443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: downloads
  annotations:
    nginx.ingress.kubernetes.io/limit-rate: "2048"
    nginx.ingress.kubernetes.io/proxy-http-version: "1.1"
    nginx.ingress.kubernetes.io/client-body-buffer-size: "1m"
    nginx.ingress.kubernetes.io/proxy-buffering: "on"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [downloads.example.com], secretName: downloads-tls }]
  rules:
  - host: downloads.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: downloads, port: { number: 80 } } } }
---
# Security headers by snippet.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: brochure
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: |
      more_set_headers "X-Frame-Options: DENY";
      more_set_headers "X-Content-Type-Options: nosniff";
spec:
  ingressClassName: nginx
  tls: [{ hosts: [brochure.example.com], secretName: brochure-tls }]
  rules:
  - host: brochure.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: brochure, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: intranet
  annotations:
    nginx.ingress.kubernetes.io/configuration-snippet: |
      add_header X-Robots-Tag "noindex, nofollow" always;
spec:
  ingressClassName: nginx
  tls: [{ hosts: [intranet.example.com], secretName: intranet-tls }]
  rules:
  - host: intranet.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: intranet, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: grpc-greeter
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "GRPC"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [greeter.example.com], secretName: grpc-greeter-tls }]
  rules:
  - host: greeter.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: greeter, port: { number: 50051 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: grpc-inventory
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "GRPC"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "600"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [inventory.example.com], secretName: grpc-inventory-tls }]
  rules:
  - host: inventory.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: inventory, port: { number: 9090 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: grpc-old
  annotations:
    kubernetes.io/ingress.class: nginx
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
    nginx.ingress.kubernetes.io/grpc-backend: "true"
    nginx.ingress.kubernetes.io/backend-protocol: "GRPCS"
spec:
  tls: [{ hosts: [telemetry.example.com], secretName: grpc-old-tls }]
  rules:
  - host: telemetry.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: collector, port: { number: 4317 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: grpc-secure
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "GRPCS"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [ledger.example.com], secretName: grpc-secure-tls }]
  rules:
  - host: ledger.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: ledger, port: { number: 8443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: temporal
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [temporal.example.com], secretName: temporal-tls }]
  rules:
  - host: temporal.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: temporal-web, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: mesh-gateway
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-passthrough: "false"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: mesh.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: istio-ingressgateway, port: { number: 443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: kube-api
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: kube.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: kubernetes, port: { number: 443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: rancher
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "30"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "1800"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "1800"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [rancher.example.com], secretName: rancher-tls }]
  rules:
  - host: rancher.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: rancher, port: { number: 443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: opensearch
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
    nginx.ingress.kubernetes.io/proxy-ssl-verify: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: logs.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: opensearch, port: { number: 9200 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: unifi
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/proxy-ssl-verify: "off"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [wifi.example.com], secretName: unifi-tls }]
  rules:
  - host: wifi.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: unifi, port: { number: 8443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: proxmox
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [nodes.example.com], secretName: proxmox-tls }]
  rules:
  - host: nodes.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: proxmox, port: { number: 8006 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: minio-tls
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
spec:
  ingressClassName: nginx
  rules:
  - host: objects.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: minio, port: { number: 9000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: identity
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    nginx.ingress.kubernetes.io/ssl-passthrough: "true"
spec:
  ingressClassName: nginx
  rules:
  - host: id.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: identity, port: { number: 9443 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: backend-for-frontend
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/rewrite-target: "/$1"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [app.example.com], secretName: backend-for-frontend-tls }]
  rules:
  - host: app.example.com
    http:
      paths:
      - { path: '/api/(.*)', pathType: ImplementationSpecific, backend: { service: { name: backend, port: { number: 3001 } } } }
      - { path: '/(.*)', pathType: ImplementationSpecific, backend: { service: { name: frontend, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: microservices
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: services.example.com
    http:
      paths:
      - { path: '/users(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: users, port: { number: 8080 } } } }
      - { path: '/orders(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: orders, port: { number: 8080 } } } }
      - { path: '/stock(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: stock, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: tickets
  annotations:
    kubernetes.io/ingress.class: nginx
    nginx.ingress.kubernetes.io/use-regex: "true"
spec:
  rules:
  - host: tickets.example.test
    http:
      paths:
      - { path: '/api/?(.*)', pathType: ImplementationSpecific, backend: { service: { name: tickets, port: { number: 3000 } } } }
      - { path: '/?(.*)', pathType: ImplementationSpecific, backend: { service: { name: client, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: assets
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [assets.example.com], secretName: assets-tls }]
  rules:
  - host: assets.example.com
    http:
      paths:
      - { path: '/static/.*\.(css|js)', pathType: ImplementationSpecific, backend: { service: { name: assets, port: { number: 80 } } } }
      - { path: /, pathType: ImplementationSpecific, backend: { service: { name: web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: course-app
  annotations:
    kubernetes.io/ingress.class: nginx
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  rules:
  - host: course.example.test
    http:
      paths:
      - { path: '/api/users/?(.*)', pathType: Prefix, backend: { service: { name: auth, port: { number: 3000 } } } }
      - { path: '/?(.*)', pathType: Prefix, backend: { service: { name: client, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: docs-subpath
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [portal.example.com], secretName: docs-subpath-tls }]
  rules:
  - host: portal.example.com
    http:
      paths:
      - { path: '/docs(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: docs, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: jenkins-subpath
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
    nginx.ingress.kubernetes.io/x-forwarded-prefix: "/jenkins"
spec:
  ingressClassName: nginx
  rules:
  - host: ci.example.com
    http:
      paths:
      - { path: /jenkins, pathType: Prefix, backend: { service: { name: jenkins, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: swagger
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: swagger.example.com
    http:
      paths:
      - { path: '/swagger(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: swagger-ui, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: echo
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: echo.example.test
    http:
      paths:
      - { path: /echo, pathType: Prefix, backend: { service: { name: echo, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: nginx-demo
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: demo.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: nginx, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: nginx-demo-tls
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [demo-tls.example.test], secretName: nginx-demo-tls-tls }]
  rules:
  - host: demo-tls.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: nginx, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: flask
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: flask.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: flask, port: { number: 5000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: django
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: "25m"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [django.example.com], secretName: django-tls }]
  rules:
  - host: django.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: django, port: { number: 8000 } } } }
      - { path: /static, pathType: Prefix, backend: { service: { name: static, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: rails
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "32m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [rails.example.com], secretName: rails-tls }]
  rules:
  - host: rails.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: rails, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: laravel
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: "100m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [laravel.example.com], secretName: laravel-tls }]
  rules:
  - host: laravel.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: laravel, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: spring
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: spring.example.test
    http:
      paths:
      - { path: /spring, pathType: Prefix, backend: { service: { name: spring, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: dotnet
  annotations:
    kubernetes.io/ingress.class: nginx
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  rules:
  - host: dotnet.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: dotnet, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: node
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: node.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: node, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: go-service
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: gophers.example.test
    http:
      paths:
      - { path: '/api(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: api, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: react
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
spec:
  ingressClassName: nginx
  rules:
  - host: react.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: react, port: { number: 80 } } } }
      - { path: '/api(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: api, port: { number: 5000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: vue
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: vue.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: vue, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: angular
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: angular.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: angular, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: guestbook
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: guestbook.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: frontend, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: voting
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: vote.example.test
    http:
      paths:
      - { path: /vote, pathType: Prefix, backend: { service: { name: vote, port: { number: 5000 } } } }
      - { path: /result, pathType: Prefix, backend: { service: { name: result, port: { number: 5001 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: petclinic
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: pets.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: petclinic, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: wordpress
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: "64m"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [press.example.com], secretName: wordpress-tls }]
  rules:
  - host: press.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: wordpress, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: ghost
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: "50m"
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [stories.example.com], secretName: ghost-tls }]
  rules:
  - host: stories.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: ghost, port: { number: 2368 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: drupal
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "30m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [portal-cms.example.com], secretName: drupal-tls }]
  rules:
  - host: portal-cms.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: drupal, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: moodle
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "200m"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "300"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "300"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [learn.example.com], secretName: moodle-tls }]
  rules:
  - host: learn.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: moodle, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: matomo
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [stats.example.com], secretName: matomo-tls }]
  rules:
  - host: stats.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: matomo, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: metabase
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [insights.example.com], secretName: metabase-tls }]
  rules:
  - host: insights.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: metabase, port: { number: 3000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: superset
  annotations:
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "300"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "300"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "300"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [bi.example.com], secretName: superset-tls }]
  rules:
  - host: bi.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: superset, port: { number: 8088 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: n8n
  annotations:
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-body-size: "16m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [flows.example.com], secretName: n8n-tls }]
  rules:
  - host: flows.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: n8n, port: { number: 5678 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: ollama
  annotations:
    nginx.ingress.kubernetes.io/proxy-read-timeout: "600"
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
spec:
  ingressClassName: nginx
  rules:
  - host: models.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: ollama, port: { number: 11434 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: matrix
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: "50m"
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [matrix.example.com], secretName: matrix-tls }]
  rules:
  - host: matrix.example.com
    http:
      paths:
      - { path: /_matrix, pathType: Prefix, backend: { service: { name: synapse, port: { number: 8008 } } } }
      - { path: /_synapse/client, pathType: Prefix, backend: { service: { name: synapse, port: { number: 8008 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: jitsi
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [meet.example.com], secretName: jitsi-tls }]
  rules:
  - host: meet.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: jitsi-web, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: bitwarden
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [vaultwarden.example.com], secretName: bitwarden-tls }]
  rules:
  - host: vaultwarden.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: vaultwarden, port: { number: 80 } } } }
      - { path: /notifications/hub, pathType: Prefix, backend: { service: { name: vaultwarden, port: { number: 3012 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: photos
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "600"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [photos.example.com], secretName: photos-tls }]
  rules:
  - host: photos.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: immich-server, port: { number: 2283 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: media
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [media.example.com], secretName: media-tls }]
  rules:
  - host: media.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: jellyfin, port: { number: 8096 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: paperless
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/proxy-body-size: "100m"
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [papers.example.com], secretName: paperless-tls }]
  rules:
  - host: papers.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: paperless, port: { number: 8000 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: feeds
  annotations:
    cert-manager.io/cluster-issuer: letsencrypt
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/proxy-body-size: "8m"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [feeds.example.com], secretName: feeds-tls }]
  rules:
  - host: feeds.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: miniflux, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: pgadmin
  annotations:
    nginx.ingress.kubernetes.io/proxy-buffer-size: "16k"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: db.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: pgadmin, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: phpmyadmin
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  rules:
  - host: mysql.example.test
    http:
      paths:
      - { path: /phpmyadmin, pathType: Prefix, backend: { service: { name: phpmyadmin, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: adminer
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: adminer.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: adminer, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: redis-commander
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/"
    nginx.ingress.kubernetes.io/ssl-redirect: "false"
spec:
  ingressClassName: nginx
  rules:
  - host: redis.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: redis-commander, port: { number: 8081 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: identity-broker
  annotations:
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [dex.example.com], secretName: identity-broker-tls }]
  rules:
  - host: dex.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: dex, port: { number: 5556 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: chartmuseum
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "20m"
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [charts.example.com], secretName: chartmuseum-tls }]
  rules:
  - host: charts.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: chartmuseum, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: thanos
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [metrics.example.com], secretName: thanos-tls }]
  rules:
  - host: metrics.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: thanos-query, port: { number: 9090 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: loki
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [loki.example.com], secretName: loki-tls }]
  rules:
  - host: loki.example.com
    http:
      paths:
      - { path: /loki/api, pathType: Prefix, backend: { service: { name: loki, port: { number: 3100 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: tenants
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
spec:
  ingressClassName: nginx
  tls: [{ hosts: ["*.tenants.example.com"], secretName: tenants-tls }]
  rules:
  - host: "*.tenants.example.com"
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: tenants, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: fallback
spec:
  ingressClassName: nginx
  rules:
  - http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: error-pages, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: class-in-annotations
  annotations:
    kubernetes.io/ingress.class: nginx
    nginx.ingress.kubernetes.io/ingress.class: "nginx"
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  rules:
  - host: old.example.test
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: old, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: survey
  annotations:
    nginx.ingress.kubernetes.io/ssl-redirect: "true"
    nginx.ingress.kubernetes.io/rewrite-target: "/"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [survey.example.com], secretName: survey-tls }]
  rules:
  - host: survey.example.com
    http:
      paths:
      - { path: /, pathType: Prefix, backend: { service: { name: survey, port: { number: 80 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: tools
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: "/$2"
    nginx.ingress.kubernetes.io/backend-protocol: "HTTP"
spec:
  ingressClassName: nginx
  tls: [{ hosts: [tools.example.com], secretName: tools-tls }]
  rules:
  - host: tools.example.com
    http:
      paths:
      - { path: '/sql(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: sql-console, port: { number: 8080 } } } }
      - { path: '/cron(/|$)(.*)', pathType: ImplementationSpecific, backend: { service: { name: cron-console, port: { number: 8080 } } } }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: weather
  annotations:
    kubernetes.io/ingress.class: nginx
    nginx.ingress.kubernetes.io/rewrite-target: "/$1"
spec:
  rules:
  - host: weather.example.test
    http:
      paths:
      - { path: '/weather/?(.*)', pathType: ImplementationSpecific, backend: { service: { name: weather, port: { number: 8080 } } } }
