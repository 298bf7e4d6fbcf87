# Permissions for the built-in ACME client with `acme-secret: portcullis/portcullis-acme` (docs/acme.md).
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portcullis-acme
  namespace: portcullis
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [portcullis-acme]
  verbs: [get, list, watch, patch]
# The shards, which are created when the first Secret is full.
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [
    portcullis-acme-00, portcullis-acme-01, portcullis-acme-02, portcullis-acme-03, portcullis-acme-04,
    portcullis-acme-05, portcullis-acme-06, portcullis-acme-07, portcullis-acme-08, portcullis-acme-09,
    portcullis-acme-10, portcullis-acme-11, portcullis-acme-12, portcullis-acme-13, portcullis-acme-14,
    portcullis-acme-15, portcullis-acme-16, portcullis-acme-17, portcullis-acme-18, portcullis-acme-19,
    portcullis-acme-20, portcullis-acme-21, portcullis-acme-22, portcullis-acme-23, portcullis-acme-24,
    portcullis-acme-25, portcullis-acme-26, portcullis-acme-27, portcullis-acme-28, portcullis-acme-29,
    portcullis-acme-30, portcullis-acme-31, portcullis-acme-32, portcullis-acme-33, portcullis-acme-34,
    portcullis-acme-35, portcullis-acme-36, portcullis-acme-37, portcullis-acme-38, portcullis-acme-39,
    portcullis-acme-40, portcullis-acme-41, portcullis-acme-42, portcullis-acme-43, portcullis-acme-44,
    portcullis-acme-45, portcullis-acme-46, portcullis-acme-47, portcullis-acme-48, portcullis-acme-49,
    portcullis-acme-50, portcullis-acme-51, portcullis-acme-52, portcullis-acme-53, portcullis-acme-54,
    portcullis-acme-55, portcullis-acme-56, portcullis-acme-57, portcullis-acme-58, portcullis-acme-59,
    portcullis-acme-60, portcullis-acme-61, portcullis-acme-62, portcullis-acme-63]
  verbs: [get, list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portcullis-acme
  namespace: portcullis
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: portcullis-acme }
subjects:
- { kind: ServiceAccount, name: portcullis, namespace: portcullis }
