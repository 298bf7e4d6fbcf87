# Minimum permissions of the workload CA (`portcullis ca serve --source kubernetes`). If the CA runs in the gateway,
# bind these roles to the gateway's ServiceAccount.
#
# The CA has a Secret for each ServiceAccount, and RBAC cannot restrict access by type, so this includes all Secrets.
# With --server-only (ca-accounts: false), remove the rules marked (accounts). A separate CA with
# --ingress-certificates requires access to Secrets, and to list and watch ingresses of networking.k8s.io.
#
# With --listened-namespaces, replace the first ClusterRoleBinding with a RoleBinding in each of these namespaces. To
# accept tokens, also bind the ClusterRole system:auth-delegator.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portcullis-ca
  namespace: istio-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portcullis-ca
rules:
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
# The trusted roots: istio-ca-root-cert in every namespace.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [list, watch, create, patch]
# Verifies client tokens.
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
# (accounts)
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [list, watch]
# (accounts)
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: portcullis-ca
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: portcullis-ca }
subjects:
- { kind: ServiceAccount, name: portcullis-ca, namespace: istio-system }
---
# Only with --trusted-node-accounts: nodes of pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portcullis-ca-node-agents
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: portcullis-ca-node-agents
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: portcullis-ca-node-agents }
subjects:
- { kind: ServiceAccount, name: portcullis-ca, namespace: istio-system }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portcullis-ca
  namespace: istio-system
rules:
# The self-signed or plugged-in root, and the CA's copy of the key that signs.
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [istio-ca-secret, cacerts, portcullis-ca-signer]
  verbs: [get, list, watch, patch]
# The list of roots, and the roots for agents of Istio 1.3, if the ClusterRole is bound in other namespaces only.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [create]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [istio-security]
  verbs: [list, watch, patch]
# Leader election.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [portcullis-ca-leader]
  verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portcullis-ca
  namespace: istio-system
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: portcullis-ca }
subjects:
- { kind: ServiceAccount, name: portcullis-ca, namespace: istio-system }
