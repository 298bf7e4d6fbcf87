{{- $secret := include "portcullis.setting" (list . "acme-secret") | splitList "/" }}
{{- if and .Values.rbac.create (eq (len $secret) 2) }}
{{- /* Not the name in config/kubernetes/optional/acme.yaml: Helm refuses to replace objects that it did not create. */}}
{{- $name := printf "%s-acme-state" (include "portcullis.fullname" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ first $secret }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets]
  resourceNames:
  - {{ last $secret }}
  {{- range until 64 }}
  - {{ printf "%s-%02d" (last $secret) . }}
  {{- end }}
  verbs: [get, list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ first $secret }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
- { kind: ServiceAccount, name: {{ include "portcullis.serviceAccountName" . }}, namespace: {{ include "portcullis.namespace" . }} }
{{- end }}
