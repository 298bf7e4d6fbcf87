{{- if .Values.rbac.create }}
{{- $name := include "portcullis.fullname" . }}
{{- if include "portcullis.hasGatewayServices" . }}
{{- $rule := dict "apiGroups" (list "") "resources" (list "services") "verbs" (list "list" "create" "patch" "delete") }}
{{- include "portcullis.grant" (dict "root" . "name" (print $name "-gateway-services") "namespace" (include "portcullis.namespace" .) "rules" (list $rule)) }}
{{- end }}
{{- /* Also without the CRDs, which can be installed later. */}}
{{- if include "portcullis.gatewayClasses" . }}
{{- include "portcullis.grant" (dict "root" . "name" (print $name "-gateway-classes") "rules" (include "portcullis.gatewayClassRules" . | fromYamlArray)) }}
{{- end }}
{{- end }}
