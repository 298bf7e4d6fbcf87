# The only endpoint of a Service.
# context: ingress
# working: http://app$N.shop.test/
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: app-$N
  namespace: shop-$N
  labels:
    kubernetes.io/service-name: app-$N
addressType: IPv4
ports:
- name: http
  protocol: TCP
  port: $PORT
endpoints:
- addresses:
  - $IP
  conditions:
    ready: true
---
apiVersion: v1
kind: Service
metadata: {name: app-$N, namespace: shop-$N}
spec: {ports: [{name: http, port: 80}]}
