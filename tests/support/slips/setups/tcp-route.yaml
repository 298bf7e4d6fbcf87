# An allowlist protects a TCP port. Each Gateway has its own address.
# setting: gateway-addresses: 127.1.0.0/22
# context: app
# denied: tcp://$IP:$LISTENERPORT/
# working: tcp://$IP:$LISTENERPORT/ office
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata:
  name: database-$N
  namespace: shop-$N                                # guard
  annotations:                                      # guard
    portcullis.dev/allowlist-source-range: 127.0.0.2/31 # guard
spec:
  parentRefs:                                       # guard
  - name: edge-$N                                   # guard
    sectionName: tcp                                # guard
  rules:
  - backendRefs:
    - name: app-$N
      port: 80
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge-$N, namespace: shop-$N}
spec:
  gatewayClassName: portcullis
  addresses: [{value: $IP}]
  listeners:
  - {name: tcp, protocol: TCP, port: $LISTENERPORT}
