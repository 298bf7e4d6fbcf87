{{- /* A deleted load balancer does not get its address back, so the upgrade fails while a Service is not safe. Helm
passes the values of the old release. */}}
{{- $namespace := default .Release.Namespace .Values.namespaceOverride }}
{{- range (lookup "v1" "Service" $namespace "").items }}
{{- $annotations := default dict .metadata.annotations }}
{{- $isOwn := eq (get $annotations "meta.helm.sh/release-name") $.Release.Name }}
{{- if and $isOwn (not (regexMatch "-(admission|metrics|defaultbackend)$" .metadata.name)) }}
{{- if ne (get $annotations "helm.sh/resource-policy") "keep" }}
{{- fail (printf "Service %s would be deleted: annotate it with helm.sh/resource-policy=keep, or delete it yourself" .metadata.name) }}
{{- end }}
{{- if eq (dig "spec" "selector" "app.kubernetes.io/instance" "" .) $.Release.Name }}
{{- fail (printf "Service %s still selects the pods of this release: switch it to Portcullis first" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
