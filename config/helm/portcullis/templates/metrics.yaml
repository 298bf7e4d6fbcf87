{{- $metrics := .Values.controller.metrics }}
{{- $portName := default "metrics" $metrics.portName }}
{{- if and $metrics.enabled $metrics.service.enabled }}
{{- $service := $metrics.service }}
{{- $isExternal := include "portcullis.hasExternalMetrics" . }}
apiVersion: v1
kind: Service
metadata:
  {{- /* A headless Service cannot get an address later, so the other form has a name of its own. */}}
  name: {{ include "portcullis.fullname" . }}-metrics{{ if $isExternal }}-external{{ end }}
  namespace: {{ include "portcullis.namespace" . }}
  {{- $labels := list (include "portcullis.commonLabels" . | fromYaml) $service.labels (dict "app.kubernetes.io/component" "metrics") }}
  labels: {{- include "portcullis.merged" $labels | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
spec:
  {{- if $isExternal }}
  {{- include "portcullis.serviceFields" $service | nindent 2 }}
  {{- include "portcullis.fields" (list $service "externalTrafficPolicy") | nindent 2 }}
  {{- else }}
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{- include "portcullis.selectorLabels" . | nindent 4 }}
  ports:
  - name: {{ $portName }}
    port: {{ $service.servicePort }}
    targetPort: {{ include "portcullis.target" (list . "admin") }}
    {{- if and $service.nodePort (has $service.type (list "NodePort" "LoadBalancer")) }}
    nodePort: {{ $service.nodePort }}
    {{- end }}
{{- end }}
{{- if and $metrics.enabled $metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ default (include "portcullis.namespace" .) $metrics.serviceMonitor.namespace }}
  labels: {{- include "portcullis.labelsWith" (list . $metrics.serviceMonitor.additionalLabels) | nindent 4 }}
  {{- with $metrics.serviceMonitor.annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
spec:
  {{- $monitor := $metrics.serviceMonitor }}
  namespaceSelector: {{- $monitor.namespaceSelector | default (dict "matchNames" (list (include "portcullis.namespace" .))) | toYaml | nindent 4 }}
  {{- include "portcullis.fields" (list $monitor "jobLabel" "targetLabels" "sampleLimit" "targetLimit" "labelLimit" "labelNameLengthLimit" "labelValueLengthLimit") | nindent 2 }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ include "portcullis.name" . }}
      app.kubernetes.io/instance: {{ .Release.Name }}
      app.kubernetes.io/component: metrics
  endpoints:
  - port: {{ $portName }}
    interval: {{ $monitor.scrapeInterval }}
    {{- include "portcullis.fields" (list $monitor "scrapeTimeout" "honorLabels" "relabelings" "metricRelabelings") | nindent 4 }}
{{- end }}
{{- if and $metrics.enabled $metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ default (include "portcullis.namespace" .) $metrics.prometheusRule.namespace }}
  labels: {{- include "portcullis.labelsWith" (list . $metrics.prometheusRule.additionalLabels) | nindent 4 }}
  {{- with $metrics.prometheusRule.annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
spec:
  {{- if $metrics.prometheusRule.rules }}
  groups:
  - name: {{ include "portcullis.fullname" . }}
    rules: {{- toYaml $metrics.prometheusRule.rules | nindent 4 }}
  {{- else }}
  {{- toYaml (.Files.Get "files/prometheus-rule.yaml" | fromYaml).spec | nindent 2 }}
  {{- end }}
{{- end }}
