# An allowlist protects /admin, and another Ingress serves the rest of the host.
# context: app ingress
# denied: http://app$N.shop.test/admin/users
# working: http://app$N.shop.test/admin/users office
# working: http://app$N.shop.test/
apiVersion: networking.k8s.io/v1
kind: Ingress                                       # target
metadata:
  name: admin-$N
  namespace: shop-$N                                # guard target
  annotations:                                      # guard
    portcullis.dev/allowlist-source-range: 127.0.0.2/31 # guard
spec:
  ingressClassName: portcullis                      # guard target
  rules:                                            # guard
  - host: app$N.shop.test                           # guard target
    http:                                           # guard
      paths:                                        # guard
      - path: /admin                                # guard target
        pathType: Prefix                            # guard target
        backend:
          service:
            name: app-$N
            port:
              number: 80
