# All HTTPS listeners require a client certificate.
# context: app route certificate ca
# denied: https://app$N.shop.test/
# denied: https://app$N.shop.test/ untrusted-certificate
# working: https://app$N.shop.test/ certificate
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: edge-$N
  namespace: shop-$N                                # guard
spec:
  gatewayClassName: portcullis                      # guard
  tls:                                              # guard
    frontend:                                       # guard
      default:                                      # guard
        validation:                                 # guard
          mode: AllowValidOnly                      # guard
          caCertificateRefs:                        # guard
          - group: ""                               # guard
            kind: ConfigMap                         # guard
            name: ca-$N                             # guard
  listeners:                                        # guard
  - name: https                                     # guard
    protocol: HTTPS                                 # guard
    port: 443                                       # guard
    hostname: app$N.shop.test                       # guard
    tls:
      mode: Terminate
      certificateRefs:
      - name: tls-$N
