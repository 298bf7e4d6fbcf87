{{- if include "portcullis.hasInternalService" . }}
{{- $service := deepCopy .Values.controller.service }}
{{- /* Addresses, node ports and annotations belong to one Service. */}}
{{- $inherited := pick $service "type" "labels" "externalTrafficPolicy" "ipFamilyPolicy" "ports" "targetPorts" "enableHttp" "enableHttps" "enableHttp3" }}
{{- $values := merge (dict "name" (printf "%s-internal" (include "portcullis.fullname" .))) $service.internal $inherited }}
{{- $_ := set $values "nodePorts" (default dict $values.nodePorts) }}
{{- include "portcullis.service" (dict "root" . "values" $values) }}
{{- end }}
