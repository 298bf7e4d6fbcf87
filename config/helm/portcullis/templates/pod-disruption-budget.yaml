{{- $controller := .Values.controller }}
{{- if eq $controller.kind "Deployment" }}
{{- $metadata := include "portcullis.metadata" . | fromYaml }}
{{- with $controller.annotations }}{{ $_ := set $metadata "annotations" (include "portcullis.strings" . | fromYaml) }}{{ end }}
{{- /* Of the two limits, the one without a default is the one that the values state. */}}
{{- include "portcullis.disruptionBudget" (dict "metadata" $metadata "values" $controller "prefersMaximum" .Values.ingressNginxDefaults
  "replicas" (include "portcullis.replicas" .) "selector" (include "portcullis.selectorLabels" . | fromYaml)) }}
{{- end }}
