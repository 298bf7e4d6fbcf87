{{- define "portcullis.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "portcullis.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" -}}
{{- else if contains (include "portcullis.name" .) .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "portcullis.name" .) | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "portcullis.selectorLabels" -}}
app.kubernetes.io/name: {{ include "portcullis.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: controller
{{- end -}}

{{- /* Labels that all objects share, without the component label. */ -}}
{{- define "portcullis.commonLabels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
app.kubernetes.io/name: {{ include "portcullis.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: {{ include "portcullis.name" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "portcullis.labels" -}}
{{ include "portcullis.commonLabels" . }}
app.kubernetes.io/component: controller
{{- with .Values.controller.labels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "portcullis.serviceAccountName" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "portcullis.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "portcullis.scope" -}}
{{- default .Release.Namespace .Values.controller.scope.namespace -}}
{{- end -}}

{{- define "portcullis.electionID" -}}
{{- default (printf "%s-leader" (include "portcullis.fullname" .)) .Values.controller.electionID -}}
{{- end -}}

{{- define "portcullis.image" -}}
{{- $image := .Values.controller.image -}}
{{- with default .Values.global.image.registry $image.registry -}}{{ . }}/{{- end -}}
{{- $image.image }}:{{ default .Chart.AppVersion $image.tag -}}
{{- with $image.digest }}@{{ . }}{{ end -}}
{{- end -}}

{{- /* Rules of the Role or ClusterRole in config/kubernetes/rbac.yaml, with the names of this release. `resources`
       filters them. */ -}}
{{- define "portcullis.rules" -}}
{{- $fullname := include "portcullis.fullname" .root -}}
{{- $own := dict "portcullis" $fullname "portcullis-session-tickets" (printf "%s-session-tickets" $fullname) -}}
{{- $_ := set $own "portcullis-tcp" (printf "%s-tcp" $fullname) -}}
{{- $_ := set $own "portcullis-udp" (printf "%s-udp" $fullname) -}}
{{- $election := include "portcullis.electionID" .root -}}
{{- $_ := set $own "portcullis-leader" $election -}}
{{- /* The gateway derives the name of this Secret in the same way. */ -}}
{{- $_ := set $own "portcullis-admission" (printf "%s-admission" (trimSuffix "-leader" $election)) -}}
{{- range splitList "\n---\n" (.root.Files.Get "files/rbac.yaml") -}}
{{- $object := fromYaml . -}}
{{- if eq $object.kind $.kind -}}
{{- range $object.rules -}}
{{- $rule := . -}}
{{- if or (not $.resources) (has (first .resources) $.resources) -}}
{{- if .resourceNames -}}
{{- $names := list -}}
{{- range .resourceNames -}}{{- $names = append $names (dig . . $own) -}}{{- end -}}
{{- if has "services" .resources -}}{{- $names = list (include "portcullis.publishedService" $.root) -}}{{- end -}}
{{- if has "configmaps" .resources -}}
{{- /* The gateway is not ready until it has read these. */ -}}
{{- range $key, $fields := dict "add-headers" $.root.Values.controller.addHeaders "proxy-set-headers" $.root.Values.controller.proxySetHeaders -}}
{{- if $fields -}}{{- $names = append $names (printf "%s-%s" $fullname $key) -}}{{- end -}}
{{- end -}}
{{- end -}}
{{- $_ := set $rule "resourceNames" $names -}}
{{- end }}
{{ toYaml (list $rule) }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The name of the port of a TCP or UDP service. */ -}}
{{- define "portcullis.streamPort" -}}
{{- with .root.Values.portNamePrefix -}}{{ . }}-{{- end -}}{{ .port }}-{{ .protocol }}
{{- end -}}

{{- /* Empty unless the setting use-http3 is true. */ -}}
{{- define "portcullis.http3" -}}
{{- if has (get (default dict .Values.controller.config) "use-http3" | toString | lower) (list "true" "t" "1") -}}
true
{{- end -}}
{{- end -}}

{{- /* A value as text. Integers keep their digits: Helm reads them as floating-point and would write 6.3e+07. */ -}}
{{- define "portcullis.text" -}}
{{- if and (kindIs "float64" .) (eq . (floor .)) -}}
{{- int64 . -}}
{{- else -}}
{{- . -}}
{{- end -}}
{{- end -}}

{{- define "portcullis.podSecurityContext" -}}
runAsNonRoot: true
runAsUser: {{ .Values.controller.image.runAsUser }}
runAsGroup: {{ .Values.controller.image.runAsGroup }}
seccompProfile: { type: RuntimeDefault }
{{- end -}}

{{- /* A note for each value without an effect. `ours` has the values of this chart, `theirs` the notes for those of
       ingress-nginx; an empty note is omitted. */ -}}
{{- define "portcullis.differences" -}}
{{- range $name, $value := .values -}}
{{- $path := printf "%s%s" $.path $name -}}
{{- $ours := get $.ours $name -}}
{{- $theirs := get $.theirs $name -}}
{{- if and (hasKey $.ours $name) (not (and $ours (kindIs "map" $ours) (kindIs "map" $value))) -}}
{{- else if or $ours (and $theirs (kindIs "map" $theirs) (kindIs "map" $value)) -}}
{{- $inner := dict "path" (printf "%s." $path) "values" $value "ours" (default dict $ours) "theirs" (default dict $theirs) -}}
{{- include "portcullis.differences" $inner -}}
{{- else if not (hasKey $.theirs $name) }}
- {{ $path }} is unknown and ignored
{{- else if and $theirs $value (not (and (kindIs "map" $value) (hasKey $value "enabled") (not $value.enabled))) }}
- {{ $path }} is not supported: {{ $theirs }}
{{- end -}}
{{- end -}}
{{- end -}}
