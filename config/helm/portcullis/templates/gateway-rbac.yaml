{{- $name := include "portcullis.fullname" . }}
{{- if and .Values.rbac.create (include "portcullis.hasGatewayServices" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-gateway-services
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
rules:
- { apiGroups: [""], resources: [services], verbs: [list, create, patch, delete] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-gateway-services
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-gateway-services }
subjects:
- { kind: ServiceAccount, name: {{ include "portcullis.serviceAccountName" . }}, namespace: {{ .Release.Namespace }} }
{{- end }}
{{- /* The RoleBinding of a scoped installation does not cover GatewayClasses and ClusterTrustBundles, which are cluster-scoped. */}}
{{- $hasApi := .Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/GatewayClass" }}
{{- if and .Values.rbac.create .Values.controller.scope.enabled (.Values.controller.gatewayClassResource).enabled $hasApi }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-gateway-classes
  labels: {{- include "portcullis.labels" . | nindent 4 }}
rules:
- { apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses], verbs: [list, watch] }
- { apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses/status], verbs: [patch] }
- { apiGroups: [certificates.k8s.io], resources: [clustertrustbundles], verbs: [list, watch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-gateway-classes
  labels: {{- include "portcullis.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-gateway-classes }
subjects:
- { kind: ServiceAccount, name: {{ include "portcullis.serviceAccountName" . }}, namespace: {{ .Release.Namespace }} }
{{- end }}
