{{- with .Values.controller.gatewayClassResource }}
{{- if and .enabled ($.Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/GatewayClass") }}
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ .name }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  controllerName: {{ include "portcullis.gatewayController" $ }}
{{- end }}
{{- end }}
