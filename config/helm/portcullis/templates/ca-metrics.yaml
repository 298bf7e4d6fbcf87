{{- $metrics := .Values.controller.metrics }}
{{- if and (include "portcullis.caMode" .) $metrics.enabled }}
{{- $ca := .Values.ca }}
{{- $name := printf "%s-ca" (include "portcullis.fullname" .) }}
{{- if and (eq $ca.mode "Deployment") $metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ default (include "portcullis.namespace" .) $metrics.serviceMonitor.namespace }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
    {{- with $metrics.serviceMonitor.additionalLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  namespaceSelector:
    matchNames: [{{ $ca.namespace }}]
  selector:
    matchLabels: {{- include "portcullis.caSelectorLabels" . | nindent 6 }}
  endpoints:
  - port: http-monitoring
    interval: {{ $metrics.serviceMonitor.scrapeInterval }}
    # The dashboard of Citadel selects this job.
    relabelings: [{ targetLabel: job, replacement: citadel }]
{{- end }}
{{- if $metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ default (include "portcullis.namespace" .) $metrics.prometheusRule.namespace }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
    {{- with $metrics.prometheusRule.additionalLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- toYaml (.Files.Get "files/ca-prometheus-rule.yaml" | fromYaml).spec | nindent 2 }}
{{- end }}
{{- end }}
