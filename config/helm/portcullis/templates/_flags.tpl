{{- /* The flags of `portcullis serve`, one per line, without controller.extraArgs. */ -}}
{{- define "portcullis.flags" -}}
{{- $controller := .Values.controller -}}
{{- $namespace := include "portcullis.namespace" . -}}
{{- $name := include "portcullis.fullname" . -}}
{{- $listen := include "portcullis.listenPorts" . | fromYaml -}}
--source=kubernetes
--configmap={{ $namespace }}/{{ $name }}
--ingress-class={{ default $controller.ingressClassResource.name $controller.ingressClass }}
--controller-class={{ include "portcullis.ingressController" . }}
--http-port={{ $listen.http }}
--https-port={{ $listen.https }}
--admin-bind-address={{ include "portcullis.adminAddress" . }}
--admin-port={{ $listen.admin }}
{{- if not $controller.remoteAdmin }}
--admin-local-only
{{- end }}
{{- if $controller.sharePorts }}
--share-ports
{{- else if include "portcullis.usesNodePorts" . }}
--accept-while-draining
{{- end }}
--state-dir=/var/lib/portcullis
--election-id={{ include "portcullis.electionID" . }}
{{- with include "portcullis.publishService" . }}
--publish-service={{ . }}
{{- end }}
{{- if and $controller.reportNodeInternalIp (or $controller.hostNetwork (not .Values.ingressNginxDefaults)) }}
--report-node-internal-ip-address
{{- end }}
{{- if $controller.enableTopologyAwareRouting }}
--enable-topology-aware-routing
{{- end }}
{{- if $controller.ingressClassByName }}
--ingress-class-by-name
{{- end }}
{{- if $controller.watchIngressWithoutClass }}
--watch-ingress-without-class
{{- end }}
{{- if $controller.scope.enabled }}
--watch-namespace={{ include "portcullis.scope" . }}
{{- else if $controller.scope.namespaceSelector }}
--watch-namespace-selector={{ $controller.scope.namespaceSelector }}
{{- end }}
{{- if include "portcullis.needsGrants" . }}
--secret-access=granted
{{- end }}
{{- if include "portcullis.hasWebhook" . }}
--validating-webhook=:{{ $listen.webhook }}
--validating-webhook-configuration={{ $name }}
{{- end }}
{{- range $protocol := list "tcp" "udp" }}
{{- if get $.Values $protocol }}
--{{ $protocol }}-services-configmap={{ $namespace }}/{{ $name }}-{{ $protocol }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* A mapping of flags as list items. An empty value stands for a switch, as in the chart of ingress-nginx,
       but an empty list does not. */ -}}
{{- define "portcullis.extraArgs" -}}
{{- range $flag, $value := . }}
{{- $text := include "portcullis.text" $value }}
- {{ printf "--%s%s" $flag (ternary (print "=" $text) "" (or (ne $text "") (kindIs "slice" $value))) | quote }}
{{- end }}
{{- end -}}

{{- /* In a network of its own, a pod knows its address only from a variable, and the kubelet cannot reach any other. */ -}}
{{- define "portcullis.adminAddress" -}}
{{- $controller := .Values.controller -}}
{{- $flags := default dict $controller.extraArgs -}}
{{- $host := default "" $controller.healthCheckHost -}}
{{- if not (or $controller.hostNetwork (contains "$" $host) (eq $host "0.0.0.0")) }}{{ $host = "" }}{{ end -}}
{{- coalesce (get $flags "admin-bind-address") (get $flags "healthz-host") $host "::" -}}
{{- end -}}

{{- /* The value of (list ROOT SETTING) in extraArgs, extraEnvs or config, in the program's order of precedence. */ -}}
{{- define "portcullis.setting" -}}
{{- $root := first . -}}
{{- $name := last . -}}
{{- $controller := $root.Values.controller -}}
{{- $value := get (default dict $controller.config) $name | include "portcullis.text" -}}
{{- $value = include "portcullis.expand" (dict "root" $root "text" $value) -}}
{{- range $controller.extraEnvs -}}
{{- if and .value (eq .name (printf "PORTCULLIS_%s" (upper $name | replace "-" "_"))) }}{{ $value = toString .value }}{{ end -}}
{{- end -}}
{{- $value = get (default dict $controller.extraArgs) $name | include "portcullis.text" | default $value -}}
{{- replace "$(POD_NAMESPACE)" (include "portcullis.namespace" $root) $value -}}
{{- end -}}

{{- /* Not empty if (list ROOT SETTING) is true. */ -}}
{{- define "portcullis.isEnabled" -}}
{{- if has (include "portcullis.setting" . | lower) (list "true" "t" "1") }}true{{ end -}}
{{- end -}}

{{- /* The environment of the gateway. controller.extraEnvs replaces entries, because server-side apply rejects a name
that is listed twice. */ -}}
{{- define "portcullis.env" -}}
{{- $stated := dict -}}
{{- range .Values.controller.extraEnvs }}{{ $_ := set $stated .name true }}{{ end -}}
{{- range include "portcullis.ownEnv" . | splitList "\n" -}}
{{- if and . (not (hasKey $stated (first (fromYamlArray .)).name)) }}
{{ . }}
{{- end }}
{{- end }}
{{- with .Values.controller.extraEnvs }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- /* One variable per line. */ -}}
{{- define "portcullis.ownEnv" -}}
- { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
- { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
- { name: TMPDIR, value: /var/cache/portcullis }
{{- with include "portcullis.gatewayClasses" . }}
- { name: PORTCULLIS_HELM_RELEASE, value: "{{ $.Release.Namespace }}/{{ $.Release.Name }}" }
- { name: PORTCULLIS_HELM_GATEWAY_CLASSES, value: {{ quote . }} }
{{- end }}
{{- include "portcullis.meshEnv" . }}
{{- end -}}
