{{- if include "portcullis.hasExternalService" . }}
{{- $values := deepCopy .Values.controller.service }}
{{- $_ := set $values "name" (include "portcullis.fullname" .) }}
{{- $_ := set $values "labels" (merge (dict) (default dict ($values.external).labels) (default dict $values.labels)) }}
{{- include "portcullis.service" (dict "root" . "values" $values) }}
{{- else if and .Release.IsUpgrade (.Values.controller.publishService).enabled (not (include "portcullis.publishService" .)) }}
{{- /* Earlier charts published a Service of this name that the operator had created. DNS records would follow a change
to the addresses of the nodes. */}}
{{- $name := printf "%s/%s" (include "portcullis.namespace" .) (include "portcullis.fullname" .) }}
{{- $live := lookup "v1" "Service" (dir $name) (base $name) }}
{{- $isStated := or (include "portcullis.setting" (list . "publish-service")) (include "portcullis.setting" (list . "publish-status-address")) }}
{{- if and $live (not $isStated) (ne (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $live) .Release.Name) }}
{{- fail (printf "the Service %s is not part of this release: to publish its addresses, set controller.publishService.pathOverride=%s; to publish those of the nodes, set controller.publishService.enabled=false" $name $name) }}
{{- end }}
{{- end }}
