# Only the listeners on port 443 require a client certificate.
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
      default: {}                                   # guard
      perPort:                                      # guard
      - port: 443                                   # guard
        tls:                                        # guard
          validation:                               # guard
            caCertificateRefs:                      # guard
            - {group: "", kind: ConfigMap, name: ca-$N} # guard
  listeners:                                        # guard
  - {name: https, protocol: HTTPS, port: 443, hostname: app$N.shop.test, tls: {certificateRefs: [{name: tls-$N}]}} # guard
