{{- if and (include "portcullis.caMode" .) .Values.rbac.create }}
{{- $ca := .Values.ca }}
{{- $name := printf "%s-ca" (include "portcullis.fullname" .) }}
{{- include "portcullis.keepRoot" (dict "root" . "role" $name) }}
{{- $account := dict "kind" "ServiceAccount" "name" $name "namespace" $ca.namespace }}
{{- if eq $ca.mode "Gateway" }}
{{- $account = merge (dict "name" (include "portcullis.serviceAccountName" .) "namespace" (include "portcullis.namespace" .)) $account }}
{{- end }}
{{- $rules := dict }}
{{- range splitList "\n---\n" (.Files.Get "files/ca-rbac.yaml") }}
{{- $object := fromYaml . }}
{{- $_ := set $rules (printf "%s/%s" $object.kind $object.metadata.name) $object.rules }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ $ca.namespace }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
rules: {{- get $rules "Role/portcullis-ca" | toYaml | nindent 0 }}
{{- if include "portcullis.caSignerName" . }}
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [portcullis-pod-certificates]
  verbs: [list, watch, patch]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ $ca.namespace }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [{{ toJson $account }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
rules: {{- get $rules "ClusterRole/portcullis-ca" | toYaml | nindent 0 }}
{{- if include "portcullis.caSignerName" . }}
- apiGroups: [certificates.k8s.io]
  resources: [podcertificaterequests]
  verbs: [list, watch]
- apiGroups: [certificates.k8s.io]
  resources: [podcertificaterequests/status]
  verbs: [patch]
{{- end }}
{{- if $ca.listenedNamespaces }}
{{- range $ca.listenedNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-accounts
  namespace: {{ . }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }} }
subjects: [{{ toJson $account }}]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-tokens
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:auth-delegator" }
subjects: [{{ toJson $account }}]
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }} }
subjects: [{{ toJson $account }}]
{{- end }}
{{- if $ca.trustedNodeAccounts }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-node-agents
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
rules: {{- get $rules "ClusterRole/portcullis-ca-node-agents" | toYaml | nindent 0 }}
{{- if include "portcullis.servesZtunnel" . }}
- apiGroups: [""]
  resources: [services]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [security.istio.io]
  resources: [peerauthentications, authorizationpolicies]
  verbs: [list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gateways, gatewayclasses]
  verbs: [list, watch]
# Only to report that they have no effect.
- apiGroups: [networking.istio.io]
  resources: [serviceentries, workloadentries]
  verbs: [list, watch]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-node-agents
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-node-agents }
subjects: [{{ toJson $account }}]
{{- end }}
{{- with $signer := include "portcullis.caSignerName" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-signer
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
rules:
- apiGroups: [certificates.k8s.io]
  resources: [signers]
  resourceNames: [{{ quote $signer }}]
  verbs: [sign, attest]
- apiGroups: [certificates.k8s.io]
  resources: [clustertrustbundles]
  verbs: [create]
- apiGroups: [certificates.k8s.io]
  resources: [clustertrustbundles]
  resourceNames: [{{ printf "%s:roots" (replace "/" ":" $signer) | quote }}]
  verbs: [get, list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-signer
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-signer }
subjects: [{{ toJson $account }}]
{{- end }}
{{- end }}
