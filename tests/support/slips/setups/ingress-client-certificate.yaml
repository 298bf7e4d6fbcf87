# The whole host requires a client certificate.
# context: app certificate
# denied: http://app$N.shop.test/
# denied: https://app$N.shop.test/
# denied: https://app$N.shop.test/ untrusted-certificate
# working: https://app$N.shop.test/ certificate
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: partners-$N
  namespace: shop-$N                                # guard
  annotations:                                      # guard
    portcullis.dev/auth-tls-secret: shop-$N/ca-$N   # guard
    portcullis.dev/auth-tls-verify-client: "on"     # guard
spec:
  ingressClassName: portcullis                      # guard
  tls:                                              # guard
  - hosts:                                          # guard
    - app$N.shop.test                               # guard
    secretName: tls-$N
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
metadata: {name: ca-$N, namespace: shop-$N}
stringData:
  ca.crt: |
    $CA
