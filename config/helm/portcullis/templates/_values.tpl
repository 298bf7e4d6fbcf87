{{- /* Expands the templates in .text. The helpers of the chart of ingress-nginx describe this release. They are not
       defined under their own names, which a chart with both as dependencies would share. */ -}}
{{- define "portcullis.expand" -}}
{{- if contains "{{" .text -}}
{{- tpl (regexReplaceAll `(include|template)\s+"ingress-nginx\.` .text `${1} "portcullis.nginx.`) .root -}}
{{- else -}}
{{- .text -}}
{{- end -}}
{{- end -}}

{{- /* .value as YAML, with its templates expanded. */ -}}
{{- define "portcullis.expandYaml" -}}
{{- include "portcullis.expand" (dict "root" .root "text" (toYaml .value)) -}}
{{- end -}}

{{- /* .value as a mapping of strings, with their templates expanded. */ -}}
{{- define "portcullis.expandStrings" -}}
{{- range $key, $value := .value }}
{{ $key | quote }}: {{ include "portcullis.expand" (dict "root" $.root "text" (include "portcullis.text" $value)) | quote }}
{{- end }}
{{- end -}}

{{- define "portcullis.nginx.name" }}{{ include "portcullis.name" . }}{{ end -}}
{{- define "portcullis.nginx.chart" }}{{ include "portcullis.chart" . }}{{ end -}}
{{- define "portcullis.nginx.namespace" }}{{ include "portcullis.namespace" . }}{{ end -}}
{{- define "portcullis.nginx.fullname" }}{{ include "portcullis.fullname" . }}{{ end -}}
{{- define "portcullis.nginx.labels" }}{{ include "portcullis.commonLabels" . }}{{ end -}}
{{- define "portcullis.nginx.serviceAccountName" }}{{ include "portcullis.serviceAccountName" . }}{{ end -}}
{{- define "portcullis.nginx.controller.fullname" }}{{ include "portcullis.fullname" . }}{{ end -}}
{{- define "portcullis.nginx.controller.electionID" }}{{ include "portcullis.electionID" . }}{{ end -}}
{{- define "portcullis.nginx.defaultBackend.fullname" }}{{ include "portcullis.fullname" . }}-default-backend{{ end -}}
{{- define "portcullis.nginx.selectorLabels" -}}
{{- omit (include "portcullis.selectorLabels" . | fromYaml) "app.kubernetes.io/component" | toYaml -}}
{{- end -}}

{{- /* The fields of the mapping .defaults, replaced by those of .value. A field with null is removed. */ -}}
{{- define "portcullis.override" -}}
{{- $result := deepCopy .defaults -}}
{{- range $key, $value := .value -}}
{{- $_ := set $result $key $value -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ end -}}
{{- end -}}
{{- toYaml $result -}}
{{- end -}}

{{- /* A value as text. Integers keep their digits: Helm reads them as floating-point and would write 6.3e+07. A list
       is joined with commas, and so are the entries of a mapping, as KEY=VALUE. */ -}}
{{- define "portcullis.text" -}}
{{- $items := list -}}
{{- if kindIs "slice" . -}}
{{- range . }}{{ $items = append $items (include "portcullis.text" .) }}{{ end -}}
{{- join "," $items -}}
{{- else if kindIs "map" . -}}
{{- range $key, $value := . }}{{ $items = append $items (printf "%s=%s" $key (include "portcullis.text" $value)) }}{{ end -}}
{{- join "," $items -}}
{{- else if and (kindIs "float64" .) (eq . (floor .)) -}}
{{- int64 . -}}
{{- else if not (kindIs "invalid" .) -}}
{{- . -}}
{{- end -}}
{{- end -}}

{{- /* The value of (list SETTING VALUE) as text, for the settings whose lists are not simply joined with commas. */ -}}
{{- define "portcullis.settingText" -}}
{{- $name := first . -}}
{{- $value := last . -}}
{{- $patterns := list "block-referers" "block-user-agents" "skip-access-log-urls" -}}
{{- if not (kindIs "slice" $value) -}}
{{- include "portcullis.text" $value -}}
{{- else if hasSuffix "-snippet" $name -}}
{{- join "\n" $value -}}
{{- else if has $name (list "large-client-header-buffers" "proxy-cookie-domain" "proxy-cookie-path") -}}
{{- join " " $value -}}
{{- else if and (has $name $patterns) (contains "," (join "" $value)) -}}
{{- /* Only JSON keeps a pattern with a comma in one piece. */ -}}
{{- toStrings $value | toJson -}}
{{- else -}}
{{- include "portcullis.text" $value -}}
{{- end -}}
{{- end -}}

{{- /* A list of mappings as one mapping of strings, for labels and annotations. Later entries replace earlier ones. */ -}}
{{- define "portcullis.merged" -}}
{{- $result := dict -}}
{{- range . -}}
{{- range $key, $value := . }}{{ $_ := set $result $key (include "portcullis.text" $value) }}{{ end -}}
{{- end -}}
{{- toYaml $result -}}
{{- end -}}

{{- define "portcullis.strings" -}}
{{- include "portcullis.merged" (list .) -}}
{{- end -}}

{{- /* The fields of (list MAPPING NAME…) that are not empty. */ -}}
{{- define "portcullis.fields" -}}
{{- $result := dict -}}
{{- range $name := rest . -}}
{{- with get (first $) $name }}{{ $_ := set $result $name . }}{{ end -}}
{{- end -}}
{{- with $result }}{{ toYaml . }}{{ end -}}
{{- end -}}
