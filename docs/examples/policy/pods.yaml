apiVersion: v1
kind: Pod
metadata: { name: cart-1, namespace: shop, labels: { app: cart } }
spec:
  containers: [{ name: cart, image: cart }]
