# An allowlist protects all routes of a Gateway.
# context: app route
# denied: http://app$N.shop.test/
# working: http://app$N.shop.test/ office
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: edge-$N
  namespace: shop-$N                                # guard
  annotations:                                      # guard
    portcullis.dev/apply-to-routes: "true"          # guard
    portcullis.dev/allowlist-source-range: 127.0.0.2/31 # guard
spec:
  gatewayClassName: portcullis                      # guard
  listeners:                                        # guard
  - name: http                                      # guard
    protocol: HTTP                                  # guard
    port: 80                                        # guard
    hostname: app$N.shop.test                       # guard
