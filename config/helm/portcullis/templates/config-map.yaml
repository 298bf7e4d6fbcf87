{{- $name := include "portcullis.fullname" . }}
{{- $namespace := include "portcullis.namespace" . }}
{{- /* Earlier charts ignored namespaceOverride. Moving the objects would replace the load balancer. */}}
{{- if and .Release.IsUpgrade (ne $namespace .Release.Namespace) (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- fail (printf "namespaceOverride would move this release from %s to %s: remove the value, or install the release again" .Release.Namespace $namespace) }}
{{- end }}
{{- include "portcullis.checkCertificateFolders" . }}
{{- $headers := dict "add-headers" .Values.controller.addHeaders "proxy-set-headers" .Values.controller.proxySetHeaders }}
{{- $settings := deepCopy (default dict .Values.controller.config) }}
{{- /* A bare `config:` in a later values file erases the setting in ingress-nginx.yaml. */}}
{{- if and .Values.ingressNginxDefaults (not $settings) }}
{{- $_ := set $settings "ingress-nginx-behavior" "true" }}
{{- end }}
{{- if and (eq (toString .Values.controller.allowSnippetAnnotations) "false") (not (hasKey $settings "allow-snippet-annotations")) }}
{{- $_ := set $settings "allow-snippet-annotations" "false" }}
{{- end }}
{{- range $key, $fields := $headers }}
{{- if $fields }}{{ $_ := set $settings $key (printf "%s/%s-%s" $namespace $name $key) }}{{ end }}
{{- end }}
{{- range $key, $controller := dict "gateway-controller" (include "portcullis.gatewayController" .) "waypoint-controller" (include "portcullis.waypointController" .) }}
{{- if ne $controller (printf "portcullis.dev/%s" $key) }}{{ $_ := set $settings $key $controller }}{{ end }}
{{- end }}
{{- if include "portcullis.hasDefaultBackend" . }}
{{- $_ := set $settings "default-backend-service" (printf "%s/%s-default-backend" $namespace $name) }}
{{- end }}
{{- if (.Values.controller.sessionTickets).enabled }}
{{- $rotated := printf "%s/%s-session-tickets" $namespace $name }}
{{- $_ := merge $settings (dict "ssl-session-ticket-secret" $rotated) }}
{{- /* The CronJob would never replace a first key in any other Secret. */}}
{{- $used := include "portcullis.setting" (list . "ssl-session-ticket-secret") | default $rotated }}
{{- if and (eq $used $rotated) (not (hasKey $settings "create-session-ticket-secret")) }}
{{- $_ := set $settings "create-session-ticket-secret" "true" }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ $namespace }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  {{- with .Values.controller.configAnnotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
data:
  {{- range $key, $value := $settings }}
  {{ $key }}: {{ include "portcullis.expand" (dict "root" $ "text" (include "portcullis.settingText" (list $key $value))) | quote }}
  {{- end }}
{{- range $key, $fields := $headers }}
{{- if $fields }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-{{ $key }}
  namespace: {{ $namespace }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
data:
  {{- range $field, $value := $fields }}
  {{ $field | quote }}: {{ include "portcullis.text" $value | quote }}
  {{- end }}
{{- end }}
{{- end }}
