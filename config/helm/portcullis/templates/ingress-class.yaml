{{- with .Values.controller.ingressClassResource }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ .name }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
  {{- if or .default .annotations }}
  annotations:
    {{- if .default }}
    ingressclass.kubernetes.io/is-default-class: "true"
    {{- end }}
    {{- with .annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
spec:
  controller: {{ include "portcullis.ingressController" $ }}
  {{- with .parameters }}
  parameters: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
