{{- $name := include "portcullis.fullname" . }}
{{- $headers := dict "add-headers" .Values.controller.addHeaders "proxy-set-headers" .Values.controller.proxySetHeaders }}
{{- $settings := deepCopy (default dict .Values.controller.config) }}
{{- if and (eq (toString .Values.controller.allowSnippetAnnotations) "false") (not (hasKey $settings "allow-snippet-annotations")) }}
{{- $_ := set $settings "allow-snippet-annotations" "false" }}
{{- end }}
{{- range $key, $fields := $headers }}
{{- if $fields }}{{ $_ := set $settings $key (printf "%s/%s-%s" $.Release.Namespace $name $key) }}{{ end }}
{{- end }}
{{- range $key, $controller := dict "gateway-controller" (include "portcullis.gatewayController" .) "waypoint-controller" (include "portcullis.waypointController" .) }}
{{- if ne $controller (printf "portcullis.dev/%s" $key) }}{{ $_ := set $settings $key $controller }}{{ end }}
{{- end }}
{{- with .Values.defaultBackend }}
{{- if and .enabled (or .image.repository .image.image) }}
{{- $_ := set $settings "default-backend-service" (printf "%s/%s-default-backend" $.Release.Namespace $name) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  {{- with .Values.controller.configAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{- if .Values.controller.sessionTickets.enabled }}
  ssl-session-ticket-secret: {{ printf "%s/%s-session-tickets" .Release.Namespace (include "portcullis.fullname" .) }}
  {{- end }}
  {{- range $key, $value := $settings }}
  {{ $key }}: {{ include "portcullis.expand" (dict "root" $ "text" (include "portcullis.text" $value)) | quote }}
  {{- end }}
{{- range $key, $fields := $headers }}
{{- if $fields }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-{{ $key }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
data:
  {{- range $field, $value := $fields }}
  {{ $field | quote }}: {{ include "portcullis.text" $value | quote }}
  {{- end }}
{{- end }}
{{- end }}
