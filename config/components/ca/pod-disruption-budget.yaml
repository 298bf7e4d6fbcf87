apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: portcullis-ca
  namespace: istio-system
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: portcullis-ca
