apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  creationTimestamp: "2024-01-01T00:00:00Z"
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: /$2
    nginx.ingress.kubernetes.io/server-alias: shop.example.org, ~^shop\.
    nginx.ingress.kubernetes.io/default-backend: sorry
spec:
  ingressClassName: portcullis
  rules:
    - host: shop.example.com
      http:
        paths:
          - path: /shop(/|$)(.*)
            pathType: ImplementationSpecific
            backend: {service: {name: shop, port: {number: 80}}}
          - path: /basket(/|$)
            pathType: ImplementationSpecific
            backend: {service: {name: shop, port: {number: 80}}}
          - path: /(?<!admin).*
            pathType: ImplementationSpecific
            backend: {service: {name: shop, port: {number: 80}}}
---
# Means something else for the sake of the one above.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: orders
  creationTimestamp: "2024-02-01T00:00:00Z"
spec:
  ingressClassName: portcullis
  rules:
    - host: shop.example.com
      http:
        paths:
          - path: /Orders
            pathType: Exact
            backend: {service: {name: shop, port: {number: 80}}}
---
# Wants a name that is another host's, and a target that is none.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: late
  creationTimestamp: "2024-03-01T00:00:00Z"
  annotations:
    nginx.ingress.kubernetes.io/rewrite-target: https://elsewhere.example.com/$1
    nginx.ingress.kubernetes.io/server-alias: shop.example.org
    nginx.ingress.kubernetes.io/upstream-vhost: $hostname
spec:
  ingressClassName: portcullis
  rules:
    - host: late.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: shop, port: {number: 80}}}
---
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  ports:
    - {port: 80, targetPort: 8080}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: shop-1
  labels: {kubernetes.io/service-name: shop}
addressType: IPv4
ports: [{port: 8080}]
endpoints: [{addresses: [10.0.0.1]}]
