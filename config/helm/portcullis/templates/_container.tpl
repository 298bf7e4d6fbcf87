{{- /* Not empty if this hook runs a shell, or a program of the image of ingress-nginx. The image has neither. */ -}}
{{- define "portcullis.isForeignHook" -}}
{{- with (.exec).command -}}
{{- if has (first . | toString | base) (list "sh" "bash" "ash" "sleep" "wait-shutdown" "nginx" "dumb-init") }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- /* controller.lifecycle. Of a foreign preStop hook, the `sleep` is kept; without a hook, preStopSleepSeconds applies. */ -}}
{{- define "portcullis.lifecycle" -}}
{{- $hooks := dict -}}
{{- $seconds := .Values.controller.preStopSleepSeconds -}}
{{- range $name, $hook := .Values.controller.lifecycle -}}
{{- if and (kindIs "map" $hook) (include "portcullis.isForeignHook" $hook) -}}
{{- $sleep := regexFind `\bsleep [0-9]+m?` (join " " $hook.exec.command) | trimPrefix "sleep " -}}
{{- if and $sleep (eq $name "preStop") -}}
{{- $seconds = mul (trimSuffix "m" $sleep | atoi) (ternary 60 1 (hasSuffix "m" $sleep)) -}}
{{- end -}}
{{- else if $hook -}}
{{- $_ := set $hooks $name $hook -}}
{{- end -}}
{{- end -}}
{{- if and $seconds (not $hooks.preStop) }}{{ $_ := set $hooks "preStop" (dict "sleep" (dict "seconds" $seconds)) }}{{ end -}}
{{- with $hooks }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- /* A note for each foreign hook that does more than wait. */ -}}
{{- define "portcullis.hookNotes" -}}
{{- range $name, $hook := .Values.controller.lifecycle -}}
{{- if and (kindIs "map" $hook) (include "portcullis.isForeignHook" $hook) -}}
{{- if regexReplaceAll `\S*\b((ba|a)?sh -c|sleep [0-9]+[sm]?|wait-shutdown)\b|[\s;&]` (join " " $hook.exec.command) "" }}
- controller.lifecycle.{{ $name }} is not supported: the image has no shell, so only the sleep of a preStop hook is kept
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "portcullis.containerSecurityContext" -}}
{{- $controller := .Values.controller -}}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true -}}
{{- $context := include "portcullis.override" (dict "defaults" $defaults "value" $controller.containerSecurityContext) | fromYaml -}}
{{- $capabilities := include "portcullis.override" (dict "defaults" (dict "drop" (list "ALL")) "value" $context.capabilities) | fromYaml -}}
{{- range concat (list $controller.containerPort.http $controller.containerPort.https) (keys .Values.tcp) (keys .Values.udp) -}}
{{- if lt (int .) 1024 -}}
{{- $_ := set $capabilities "add" (append (default list $capabilities.add) "NET_BIND_SERVICE" | uniq) -}}
{{- end -}}
{{- end -}}
{{- toYaml (set $context "capabilities" $capabilities) -}}
{{- end -}}
