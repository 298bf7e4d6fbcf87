{{- /* Not empty if the pods use ports of their node. */ -}}
{{- define "portcullis.usesNodePorts" -}}
{{- if or .Values.controller.hostNetwork (.Values.controller.hostPort).enabled }}true{{ end -}}
{{- end -}}

{{- /* Not empty if the setting use-http3 is true. */ -}}
{{- define "portcullis.http3" -}}
{{- include "portcullis.isEnabled" (list . "use-http3") -}}
{{- end -}}

{{- /* controller.containerPort. In the network of the node, a host port must equal its container port. */ -}}
{{- define "portcullis.containerPorts" -}}
{{- $controller := .Values.controller -}}
{{- range $name, $port := $controller.containerPort }}
{{- if $port }}
{{- if and $controller.hostNetwork ($controller.hostPort).enabled }}
{{- $port = get (default dict $controller.hostPort.ports) $name | default $port }}
{{- end }}
{{ $name }}: {{ int $port }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* The ports on which the process listens: http, https, admin and webhook. */ -}}
{{- define "portcullis.listenPorts" -}}
{{- $controller := .Values.controller -}}
{{- $flags := default dict $controller.extraArgs -}}
{{- $declared := include "portcullis.containerPorts" . | fromYaml -}}
{{- $http := coalesce (get $flags "http-port") $declared.http 80 | int -}}
{{- $https := coalesce (get $flags "https-port") $declared.https 443 | int -}}
{{- /* Equal numbers send both to the HTTP port, for a load balancer that terminates TLS. */ -}}
{{- if eq $http $https }}{{ $https = ternary 8443 443 (eq $http 443) }}{{ end -}}
{{- $webhook := coalesce ($controller.admissionWebhooks).port 9443 | int -}}
http: {{ $http }}
https: {{ $https }}
admin: {{ coalesce (get $flags "admin-port") (get $flags "healthz-port") ($controller.metrics).port 10254 | int }}
{{- /* The default of ingress-nginx for the webhook is our default for HTTPS. */}}
webhook: {{ ternary 9443 $webhook (has $webhook (list $http $https)) }}
{{- end -}}

{{- /* All ports of the pods, for the container, the Services and the NetworkPolicy. Each has a name, a number, a
protocol, a `target` that refers to it, and `isDeclared` if the container lists it. */ -}}
{{- define "portcullis.ports" -}}
{{- $controller := .Values.controller -}}
{{- $listen := include "portcullis.listenPorts" . | fromYaml -}}
{{- $onNode := default dict ($controller.hostPort).ports -}}
{{- $ports := list -}}
{{- range $name, $number := merge (include "portcullis.containerPorts" . | fromYaml) (pick $listen "http" "https") -}}
{{- $ports = append $ports (dict "name" $name "number" $number "hostPort" (get $onNode $name | default $number)) -}}
{{- end -}}
{{- if include "portcullis.http3" . -}}
{{- $ports = append $ports (dict "name" "http3" "number" $listen.https "protocol" "UDP" "hostPort" ($onNode.https | default $listen.https)) -}}
{{- end -}}
{{- range include "portcullis.streamPorts" . | fromYamlArray -}}
{{- $ports = append $ports (dict "name" .name "number" .port "protocol" .protocol "hostPort" .port) -}}
{{- end -}}
{{- range include "portcullis.gatewayPorts" . | fromYamlArray -}}
{{- $ports = append $ports (dict "name" .name "number" .targetPort "protocol" .protocol "isUnnamed" true) -}}
{{- end -}}
{{- $own := set (include "portcullis.meshPorts" . | fromYaml) "admin" $listen.admin -}}
{{- if include "portcullis.hasWebhook" . }}{{ $_ := set $own "webhook" $listen.webhook }}{{ end -}}
{{- range $name, $number := $own }}{{ $ports = append $ports (dict "name" $name "number" $number) }}{{ end -}}

{{- $seen := dict -}}
{{- range $port := $ports -}}
{{- $_ := set $port "protocol" (default "TCP" .protocol) -}}
{{- if not ($controller.hostPort).enabled }}{{ $_ := unset $port "hostPort" }}{{ end -}}
{{- /* Server-side apply rejects a number that is listed twice. The scheduler keeps pods with the same declared port of
the node apart. */ -}}
{{- $key := print (int .number) .protocol (int .hostPort) -}}
{{- $isDeclared := not (or .isUnnamed (hasKey $seen $key) $controller.sharePorts) -}}
{{- if $isDeclared }}{{ $_ := set $seen $key true }}{{ end -}}
{{- $_ := merge $port (dict "isDeclared" $isDeclared "target" (ternary .name .number $isDeclared)) -}}
{{- end -}}
{{- toYaml $ports -}}
{{- end -}}

{{- /* The targetPort for (list ROOT NAME). Numbers and the names of other containers stay as they are. */ -}}
{{- define "portcullis.target" -}}
{{- $target := last . -}}
{{- range include "portcullis.ports" (first .) | fromYamlArray -}}
{{- if eq .name (toString (last $)) }}{{ $target = .target }}{{ end -}}
{{- end -}}
{{- $target -}}
{{- end -}}

{{- /* The values `tcp` and `udp` as ports of a Service. */ -}}
{{- define "portcullis.streamPorts" -}}
{{- range $protocol := list "tcp" "udp" }}
{{- range $port, $_ := get $.Values $protocol | default dict }}
- name: {{ list $.Values.portNamePrefix $port $protocol | compact | join "-" }}
  port: {{ $port }}
  protocol: {{ upper $protocol }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* Not empty if the NetworkPolicy opens the admin port to all pods, as that of ingress-nginx does for metrics. */ -}}
{{- define "portcullis.hasOpenMetrics" -}}
{{- $controller := .Values.controller -}}
{{- $policy := default dict $controller.networkPolicy -}}
{{- if and .Values.ingressNginxDefaults ($controller.metrics).enabled $policy.enabled (not $policy.adminFrom) }}true{{ end -}}
{{- end -}}

{{- /* Not empty if the Service for metrics is reachable from outside the cluster. */ -}}
{{- define "portcullis.hasExternalMetrics" -}}
{{- with .Values.controller.metrics -}}
{{- if and .enabled (.service).enabled (or .service.externalIPs (has .service.type (list "NodePort" "LoadBalancer"))) }}true{{ end -}}
{{- end -}}
{{- end -}}
