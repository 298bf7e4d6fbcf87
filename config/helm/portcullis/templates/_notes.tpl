{{- /* A note for each value without an effect. `ours` has the values of this chart, `theirs` the notes for those of
       ingress-nginx; an empty note is omitted. */ -}}
{{- define "portcullis.differences" -}}
{{- /* Mappings that have defaults and take any other key too. */ -}}
{{- $open := `^(global|\w+\.(resources|nodeSelector|\w+Probe|containerPort|hostPort\.ports|autoscaling\.behavior))$` -}}
{{- range $name, $value := .values -}}
{{- $path := printf "%s%s" $.path $name -}}
{{- $ours := get $.ours $name -}}
{{- $theirs := get $.theirs $name -}}
{{- if and (hasKey $.ours $name) (or (regexMatch $open $path) (not (and $ours (kindIs "map" $ours) (kindIs "map" $value)))) -}}
{{- else if or $ours (and $theirs (kindIs "map" $theirs) (kindIs "map" $value)) -}}
{{- $inner := dict "path" (printf "%s." $path) "values" $value "ours" (default dict $ours) "theirs" (default dict $theirs) -}}
{{- include "portcullis.differences" $inner -}}
{{- else if not (hasKey $.theirs $name) }}
- {{ $path }} is unknown and ignored
{{- else if and $theirs (include "portcullis.isSet" $value) }}
- {{ $path }} is not supported: {{ $theirs }}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "portcullis.isSet" -}}
{{- if kindIs "map" . -}}
{{- if ne (toString .enabled) "false" }}{{ range . }}{{ if . }}true{{ end }}{{ end }}{{ end -}}
{{- else if . }}true{{ end -}}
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
