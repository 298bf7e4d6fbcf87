{{- with $class := .Values.controller.ingressClassResource }}
{{- if .enabled }}
{{- range prepend (default list .aliases) .name | uniq }}
{{- $isDefault := and $class.default (eq . $class.name) }}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ . }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
  {{- if or $isDefault $class.annotations }}
  {{- $default := ternary dict (dict "ingressclass.kubernetes.io/is-default-class" "true") (not $isDefault) }}
  annotations: {{- include "portcullis.merged" (list $default $class.annotations) | nindent 4 }}
  {{- end }}
spec:
  controller: {{ include "portcullis.ingressController" $ }}
  {{- include "portcullis.fields" (list $class "parameters") | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
