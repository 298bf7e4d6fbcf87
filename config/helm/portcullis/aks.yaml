# Azure Kubernetes Service: see docs/clouds.md.
controller:
  service:
    # Packets keep the client's address.
    externalTrafficPolicy: Local
    annotations:
      # With the Cluster policy and appProtocol, Azure would probe /, and get 404.
      service.beta.kubernetes.io/azure-load-balancer-health-probe-request-path: /healthz
  admissionWebhooks:
    labels:
      # Otherwise AKS edits the webhook's namespaceSelector, which conflicts with yours in a Helm 4 upgrade.
      admissions.enforcer/disabled: "true"
