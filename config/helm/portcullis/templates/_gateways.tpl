{{- /* The setting gateway-ports as ports of a Service. */ -}}
{{- define "portcullis.gatewayPorts" -}}
{{- range regexFindAll "[0-9:]+(/udp)?" (include "portcullis.setting" (list . "gateway-ports")) -1 }}
{{- $ports := splitList ":" (trimSuffix "/udp" .) }}
{{- $protocol := ternary "udp" "tcp" (hasSuffix "/udp" .) }}
- name: gateway-{{ first $ports }}-{{ $protocol }}
  port: {{ first $ports }}
  protocol: {{ upper $protocol }}
  targetPort: {{ last $ports }}
{{- end }}
{{- end -}}

{{- /* Not empty if each Gateway gets a Service. */ -}}
{{- define "portcullis.hasGatewayServices" -}}
{{- if eq (include "portcullis.setting" (list . "gateway-addresses")) "service" }}true{{ end -}}
{{- end -}}

{{- /* The GatewayClasses of the release, separated by commas, whether or not the cluster has the Gateway API. */ -}}
{{- define "portcullis.gatewayClasses" -}}
{{- $names := list -}}
{{- with .Values.controller.gatewayClassResource -}}
{{- if and .enabled (not (include "portcullis.hasOnlyRoles" $)) }}{{ $names = list .name }}{{ end -}}
{{- end -}}
{{- if include "portcullis.hasMesh" . }}{{ $names = append $names (printf "%s-waypoint" (include "portcullis.fullname" .)) }}{{ end -}}
{{- join "," $names -}}
{{- end -}}
