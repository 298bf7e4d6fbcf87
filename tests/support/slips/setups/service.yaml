# The Service publishes one of the two ports of its endpoints.
# context: ingress
# denied: http://app$N.shop.test/metrics
# working: http://app$N.shop.test/
apiVersion: v1
kind: Service
metadata:
  name: app-$N
  namespace: shop-$N
spec:
  type: ClusterIP
  selector:
    app: web
  ports:
  - name: http
    protocol: TCP
    port: 80
    targetPort: 8080
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: app-$N, namespace: shop-$N, labels: {kubernetes.io/service-name: app-$N}}
addressType: IPv4
ports: [{name: http, port: $PORT}, {name: metrics, port: $PORT}]
endpoints: [{addresses: [$IP]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: metrics-$N, namespace: shop-$N}
spec:
  ingressClassName: portcullis
  rules:
  - host: app$N.shop.test
    http:
      paths:
      - {path: /metrics, pathType: Prefix, backend: {service: {name: app-$N, port: {number: 9090}}}}
