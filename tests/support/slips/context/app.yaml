apiVersion: v1
kind: Service
metadata: {name: app-$N, namespace: shop-$N}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: app-$N, namespace: shop-$N, labels: {kubernetes.io/service-name: app-$N}}
addressType: IPv4
ports: [{name: http, port: $PORT}]
endpoints: [{addresses: [$IP]}]
