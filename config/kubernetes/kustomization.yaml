# kubectl apply -k config/kubernetes
#
# Two replicas behind a Service of type LoadBalancer. docs/install.md describes how to change the image and the
# settings, and how to add the files in optional/.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- namespace.yaml
- rbac.yaml
- ingress-class.yaml
- config-map.yaml
- deployment.yaml
- service.yaml
- pod-disruption-budget.yaml
labels:
- pairs:
    app.kubernetes.io/name: portcullis
    app.kubernetes.io/part-of: portcullis
images:
- name: portcullis
  newTag: 0.8.0
