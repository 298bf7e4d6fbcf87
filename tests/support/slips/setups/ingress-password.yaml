# A password protects the whole host.
# context: app
# denied: http://app$N.shop.test/
# working: http://app$N.shop.test/ password
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: staff-$N
  namespace: shop-$N                                # guard
  annotations:                                      # guard
    nginx.ingress.kubernetes.io/auth-type: basic    # guard
    nginx.ingress.kubernetes.io/auth-secret: users-$N # guard
spec:
  ingressClassName: portcullis                      # guard
  rules:                                            # guard
  - host: app$N.shop.test                           # guard
    http:                                           # guard
      paths:                                        # guard
      - path: /                                     # guard
        pathType: Prefix                            # guard
        backend:
          service:
            name: app-$N
            port:
              number: 80
---
apiVersion: v1
kind: Secret
metadata: {name: users-$N, namespace: shop-$N}
stringData: {auth: "$USERS"}
