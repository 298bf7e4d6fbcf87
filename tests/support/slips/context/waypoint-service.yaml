apiVersion: v1
kind: Service
metadata: {name: app-$N, namespace: shop-$N, labels: {istio.io/use-waypoint: waypoint-$N}}
spec: {ports: [{name: http, port: 80}]}
