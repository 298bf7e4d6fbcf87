{{- $controller := .Values.controller }}
{{- $metadata := include "portcullis.metadata" . | fromYaml }}
{{- if eq (include "portcullis.autoscaler" .) "autoscaling" }}
{{- include "portcullis.horizontalAutoscaler" (dict "metadata" $metadata "values" $controller.autoscaling "metrics" $controller.autoscalingTemplate) }}
{{- else if include "portcullis.autoscaler" . }}
{{- with $controller.keda }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  {{- toYaml $metadata | nindent 2 }}
  {{- with (.scaledObject).annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
spec:
  scaleTargetRef: { name: {{ $metadata.name }} }
  minReplicaCount: {{ .minReplicas }}
  maxReplicaCount: {{ .maxReplicas | default 11 }}
  {{- include "portcullis.fields" (list . "pollingInterval" "cooldownPeriod" "triggers") | nindent 2 }}
  {{- if .fallback }}
  fallback: {{- merge (dict) .fallback (dict "failureThreshold" 3 "replicas" .maxReplicas) | toYaml | nindent 4 }}
  {{- end }}
  advanced:
    restoreToOriginalReplicaCount: {{ default false .restoreToOriginalReplicaCount }}
    {{- with .behavior }}
    horizontalPodAutoscalerConfig: {{- toYaml (dict "behavior" .) | nindent 6 }}
    {{- end }}
{{- end }}
{{- end }}
