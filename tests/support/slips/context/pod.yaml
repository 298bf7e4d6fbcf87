apiVersion: v1
kind: Pod
metadata: {name: app-$N, namespace: shop-$N, labels: {app: web}}
spec: {containers: [{name: app, image: app}]}
status: {podIP: $IP}
