apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: waypoint-$N}
spec: {controllerName: portcullis.dev/waypoint-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: waypoint-$N, namespace: shop-$N}
spec:
  gatewayClassName: waypoint-$N
  listeners:
  - {name: mesh, protocol: HBONE, port: 15008}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: app-$N, namespace: shop-$N, labels: {kubernetes.io/service-name: app-$N}}
addressType: IPv4
ports: [{name: http, port: $PORT}]
endpoints: [{addresses: [$IP]}]
