# The passwords for a host.
# context: app
# denied: http://app$N.shop.test/
# working: http://app$N.shop.test/ password
apiVersion: v1
kind: Secret
metadata:
  name: users-$N
  namespace: shop-$N                                # guard
type: Opaque
stringData:                                         # guard
  auth: "$USERS"                                    # guard
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: staff-$N, namespace: shop-$N, annotations: {portcullis.dev/auth-type: basic, portcullis.dev/auth-secret: users-$N}}
spec:
  ingressClassName: portcullis
  rules:
  - host: app$N.shop.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: app-$N, port: {number: 80}}}}
