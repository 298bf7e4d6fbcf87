{{- if include "portcullis.hasExternalService" . }}
{{- $values := deepCopy .Values.controller.service }}
{{- $_ := set $values "name" (include "portcullis.fullname" .) }}
{{- $_ := set $values "labels" (merge (dict) (default dict ($values.external).labels) (default dict $values.labels)) }}
{{- include "portcullis.service" (dict "root" . "values" $values) }}
{{- end }}
