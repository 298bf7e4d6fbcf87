# The values of the internal installation. As is common, only its IngressClass and controller name tell it apart:
# `--ingress-class` is still nginx.
class: internal
controllerName: k8s.io/internal-ingress-nginx
headers: null
httpsPortName: websecure
service:
  annotations:
    service.beta.kubernetes.io/aws-load-balancer-scheme: internal
    service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
  sourceRanges: [127.1.1.0/24]
  trafficPolicy: Cluster
