# Google Kubernetes Engine: see docs/clouds.md.
controller:
  service:
    # Packets keep the client's address.
    externalTrafficPolicy: Local
    annotations:
      # The passthrough load balancer uses a backend service instead of a target pool.
      cloud.google.com/l4-rbs: enabled
  admissionWebhooks:
    # In older private clusters, the control plane reaches only ports 443 and 10250.
    port: 10250
