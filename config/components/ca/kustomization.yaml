# The workload CA as a Deployment in the namespace istio-system: see docs/ca.md. The namespace is not part of the
# component, because deleting it would delete the root.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- ../ca-rbac
- deployment.yaml
- pod-disruption-budget.yaml
- service.yaml
- network-policy.yaml
images:
- name: portcullis
  newTag: 0.8.0
