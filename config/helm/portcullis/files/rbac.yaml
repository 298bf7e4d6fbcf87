# Generated from config/kubernetes/rbac.yaml by `cargo xtask generate copies`. Do not edit.
# Minimum permissions of the gateway. It writes only the status of Ingresses, Gateway API objects and AuthorizationPolicies,
# Events, the Lease for leader election, and its own Secrets.
#
# To watch a single namespace (--watch-namespace), replace the ClusterRoleBinding with a RoleBinding in this
# namespace. IngressClasses and Namespaces are then not readable, and Ingresses are selected by the name of their
# class only. Gateways are served only with permission to read GatewayClasses. With a mesh port, also bind the ClusterRole in the root namespace of the mesh (istio-system). The rules
# for nodes and the admission webhook then require a separate ClusterRole and ClusterRoleBinding.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portcullis
  namespace: portcullis
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portcullis
rules:
- apiGroups: [networking.k8s.io]
  resources: [ingresses, ingressclasses]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [patch]
# The Gateway API, where the cluster has it.
- apiGroups: [gateway.networking.k8s.io]
  resources:
  - gatewayclasses
  - gateways
  - listenersets
  - httproutes
  - grpcroutes
  - tlsroutes
  - tcproutes
  - udproutes
  - backendtlspolicies
  - referencegrants
  verbs: [list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources:
  - gatewayclasses/status
  - gateways/status
  - listenersets/status
  - httproutes/status
  - grpcroutes/status
  - tlsroutes/status
  - tcproutes/status
  - udproutes/status
  - backendtlspolicies/status
  verbs: [patch]
# Policies of other implementations, to report those that target routes of this gateway. The definitions name further
# policy kinds.
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  verbs: [list, watch]
- apiGroups: [gateway.envoyproxy.io]
  resources: [backendtrafficpolicies, clienttrafficpolicies, envoyextensionpolicies, securitypolicies]
  verbs: [list, watch]
- apiGroups: [gateway.kgateway.dev]
  resources: [trafficpolicies]
  verbs: [list, watch]
- apiGroups: [kuadrant.io]
  resources: [authpolicies, ratelimitpolicies]
  verbs: [list, watch]
- apiGroups: [networking.gke.io]
  resources: [gcpbackendpolicies]
  verbs: [list, watch]
# CA certificates that Gateways and BackendTLSPolicies refer to, where the cluster has the kind.
- apiGroups: [certificates.k8s.io]
  resources: [clustertrustbundles]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
# RBAC has no field selectors, so this allows listing all Secrets. The gateway only lists those of type
# kubernetes.io/tls, and reads others by name.
- apiGroups: [""]
  resources: [secrets, services, namespaces, configmaps]
  verbs: [list, watch]
# With --mesh-port: workloads, and policies with their status. Without it, only the policies that can target a Gateway.
- apiGroups: [""]
  resources: [pods]
  verbs: [list, watch]
- apiGroups: [security.istio.io]
  resources: [peerauthentications, authorizationpolicies, requestauthentications]
  verbs: [list, watch]
- apiGroups: [security.istio.io]
  resources: [authorizationpolicies/status]
  verbs: [patch]
# Only without --publish-service and --publish-status-address: addresses of the gateway's nodes. With
# --enable-topology-aware-routing: the zone of its node.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get]
# Only with --validating-webhook: names and caBundle of the webhook.
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingwebhookconfigurations]
  resourceNames: [portcullis]
  verbs: [get, list, watch, patch]
# Service of --publish-service.
- apiGroups: [""]
  resources: [services]
  verbs: [get]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: portcullis
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: portcullis }
subjects:
- { kind: ServiceAccount, name: portcullis, namespace: portcullis }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portcullis
  namespace: portcullis
rules:
# Pods of the gateway, to find their nodes, their zone and the last replica.
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
# Name from --election-id. Each gateway in the namespace needs its own, and its own Secret below.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [portcullis-leader]
  verbs: [get, update]
# Own ConfigMaps, session ticket keys and Service, if the ClusterRole is bound in another namespace.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [portcullis, portcullis-tcp, portcullis-udp]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [portcullis-session-tickets]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [services]
  resourceNames: [portcullis]
  verbs: [get]
# For fallbacks, --validating-webhook and create-session-ticket-secret. RBAC cannot restrict `create` by name.
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
# Fallbacks: the previous certificates that all replicas serve while a renewal is held. The names start with
# --election-id, without -leader.
- apiGroups: [""]
  resources: [secrets]
  resourceNames:
  - portcullis-fallbacks-00
  - portcullis-fallbacks-01
  - portcullis-fallbacks-02
  - portcullis-fallbacks-03
  - portcullis-fallbacks-04
  - portcullis-fallbacks-05
  - portcullis-fallbacks-06
  - portcullis-fallbacks-07
  - portcullis-fallbacks-08
  - portcullis-fallbacks-09
  - portcullis-fallbacks-10
  - portcullis-fallbacks-11
  - portcullis-fallbacks-12
  - portcullis-fallbacks-13
  - portcullis-fallbacks-14
  - portcullis-fallbacks-15
  verbs: [list, watch, patch]
# Only with --validating-webhook: the shared root certificate of the webhook.
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [portcullis-admission]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portcullis
  namespace: portcullis
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: portcullis }
subjects:
- { kind: ServiceAccount, name: portcullis, namespace: portcullis }
