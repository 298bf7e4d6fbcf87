{{- /* Numbers that one of the port lists .old and .new has for both protocols, and the other for one. .key names the
field with the number. */ -}}
{{- define "portcullis.mergedNumbers" -}}
{{- $counts := dict "old" dict "new" dict }}
{{- range $list, $count := $counts }}
{{- range get $ $list }}
{{- $number := get . $.key | int | toString }}
{{- $_ := set $count $number (add1 (get $count $number)) }}
{{- end }}
{{- end }}
{{- range $number, $count := $counts.old }}
{{- if eq (add $count (get $counts.new $number)) 3 }} {{ $number }}{{ end }}
{{- end }}
{{- end -}}

{{- /* Ports of this upgrade that a client-side patch gets wrong, because it merges the entries of a list by number. */ -}}
{{- define "portcullis.mergedPorts" -}}
{{- $name := include "portcullis.fullname" . }}
{{- range $suffix := list "" "-internal" }}
{{- $service := include (printf "%s/service%s.yaml" $.Template.BasePath $suffix) $ | fromYaml }}
{{- with and $service (lookup "v1" "Service" (include "portcullis.namespace" $) (print $name $suffix)) }}
{{- with include "portcullis.mergedNumbers" (dict "key" "port" "old" .spec.ports "new" $service.spec.ports) }}
- Service ports:{{ . }}
{{- end }}
{{- end }}
{{- end }}
{{- $workload := include (print .Template.BasePath "/controller.yaml") . | fromYaml }}
{{- with lookup "apps/v1" $workload.kind (include "portcullis.namespace" .) $name }}
{{- $old := (first .spec.template.spec.containers).ports }}
{{- $new := (first $workload.spec.template.spec.containers).ports }}
{{- with include "portcullis.mergedNumbers" (dict "key" "containerPort" "old" $old "new" $new) }}
- Container ports:{{ . }}
{{- end }}
{{- end }}
{{- end -}}
