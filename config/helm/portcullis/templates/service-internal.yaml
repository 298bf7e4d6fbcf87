{{- if include "portcullis.hasInternalService" . }}
{{- $service := deepCopy .Values.controller.service }}
{{- /* Addresses, node ports and annotations belong to one Service. */}}
{{- $inherited := pick $service "type" "labels" "ports" "targetPorts" "enableHttp" "enableHttps" "enableHttp3" }}
{{- if not .Values.ingressNginxDefaults }}
{{- $inherited = merge $inherited (pick $service "externalTrafficPolicy" "ipFamilyPolicy") }}
{{- end }}
{{- $values := merge (dict "name" (printf "%s-internal" (include "portcullis.fullname" .))) $service.internal $inherited }}
{{- include "portcullis.service" (dict "root" . "values" $values) }}
{{- end }}
