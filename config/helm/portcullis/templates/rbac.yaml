{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "portcullis.serviceAccountName" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: {{ .Values.serviceAccount.automountServiceAccountToken }}
{{- end }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "portcullis.fullname" . }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
rules: {{- include "portcullis.rules" (dict "root" . "kind" "ClusterRole") }}
---
apiVersion: rbac.authorization.k8s.io/v1
{{- if .Values.controller.scope.enabled }}
kind: RoleBinding
metadata:
  name: {{ include "portcullis.fullname" . }}-scope
  namespace: {{ include "portcullis.scope" . }}
{{- else }}
kind: ClusterRoleBinding
metadata:
  name: {{ include "portcullis.fullname" . }}
{{- end }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "portcullis.fullname" . }} }
subjects:
- { kind: ServiceAccount, name: {{ include "portcullis.serviceAccountName" . }}, namespace: {{ .Release.Namespace }} }
{{- if .Values.controller.scope.enabled }}
{{- /* A RoleBinding does not cover cluster-scoped resources. */}}
{{- $cluster := list }}
{{- if .Values.controller.admissionWebhooks.enabled }}{{ $cluster = append $cluster "validatingwebhookconfigurations" }}{{ end }}
{{- if or (not .Values.controller.publishService.enabled) .Values.controller.enableTopologyAwareRouting }}{{ $cluster = append $cluster "nodes" }}{{ end }}
{{- if $cluster }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "portcullis.fullname" . }}-cluster
  labels: {{- include "portcullis.labels" . | nindent 4 }}
rules: {{- include "portcullis.rules" (dict "root" . "kind" "ClusterRole" "resources" $cluster) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "portcullis.fullname" . }}-cluster
  labels: {{- include "portcullis.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "portcullis.fullname" . }}-cluster }
subjects:
- { kind: ServiceAccount, name: {{ include "portcullis.serviceAccountName" . }}, namespace: {{ .Release.Namespace }} }
{{- end }}
{{- with .Values.controller.publishService }}
{{- if and .enabled .pathOverride }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "portcullis.fullname" $ }}-publish
  namespace: {{ first (splitList "/" .pathOverride) }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [services]
  resourceNames: [{{ last (splitList "/" .pathOverride) }}]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "portcullis.fullname" $ }}-publish
  namespace: {{ first (splitList "/" .pathOverride) }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "portcullis.fullname" $ }}-publish }
subjects:
- { kind: ServiceAccount, name: {{ include "portcullis.serviceAccountName" $ }}, namespace: {{ $.Release.Namespace }} }
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
rules: {{- include "portcullis.rules" (dict "root" . "kind" "Role") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "portcullis.fullname" . }} }
subjects:
- { kind: ServiceAccount, name: {{ include "portcullis.serviceAccountName" . }}, namespace: {{ .Release.Namespace }} }
{{- end }}
