{{- range $protocol := list "tcp" "udp" }}
{{- with get $.Values $protocol }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "portcullis.fullname" $ }}-{{ $protocol }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
data: {{- include "portcullis.expandStrings" (dict "root" $ "value" .) | trim | nindent 2 }}
{{- end }}
{{- end }}
