# The public installation.
class: nginx
controllerName: k8s.io/ingress-nginx
config:
  # Helm must not expand this in the new release.
  log-format-upstream: '{{"$remote_addr" "$request"}}'
headers: { X-Frame-Options: DENY }
httpsPortName: https
service:
  annotations: {}
  sourceRanges: []
  trafficPolicy: Local
