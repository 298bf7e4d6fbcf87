# Amazon EKS with the AWS Load Balancer Controller: see docs/clouds.md.
controller:
  service:
    loadBalancerClass: service.k8s.aws/nlb
    annotations:
      # The controller's default is an internal load balancer.
      service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
      # Packets go straight to the pods, and keep the client's address.
      service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
      service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: preserve_client_ip.enabled=true
      # With use-http3, TCP and UDP share port 443.
      service.beta.kubernetes.io/aws-load-balancer-enable-tcp-udp-listener: "true"
