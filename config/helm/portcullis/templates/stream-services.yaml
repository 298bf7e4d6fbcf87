{{- range $protocol := list "tcp" "udp" }}
{{- with get $.Values $protocol }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "portcullis.fullname" $ }}-{{ $protocol }}
  namespace: {{ include "portcullis.namespace" $ }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
  {{- with (get $.Values.controller $protocol | default dict).annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
data: {{- include "portcullis.expandStrings" (dict "root" $ "value" .) | trim | nindent 2 }}
{{- end }}
{{- end }}
