{{- /* A deleted load balancer or key does not come back, so the upgrade fails before it deletes one. Helm passes the
values of the old release. */}}
{{- $namespace := default .Release.Namespace .Values.namespaceOverride }}
{{- $advice := "annotate it with helm.sh/resource-policy=keep, or delete it yourself" }}

{{- /* A chart that has ingress-nginx as a subchart often adds objects of these kinds. */}}
{{- $kinds := dict
  "v1" (list "Service" "Secret" "ConfigMap" "PersistentVolumeClaim")
  "apps/v1" (list "Deployment" "DaemonSet" "StatefulSet")
  "networking.k8s.io/v1" (list "Ingress")
  "cert-manager.io/v1" (list "Certificate" "Issuer" "ClusterIssuer") }}

{{- range $api, $names := $kinds }}
{{- range $kind := ternary $names list ($.Capabilities.APIVersions.Has $api) }}
{{- range (lookup $api $kind $namespace "").items }}
{{- $name := .metadata.name }}
{{- if eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name }}
{{- $isKept := eq (dig "annotations" "helm.sh/resource-policy" "" .metadata) "keep" }}
{{- $component := dig "labels" "app.kubernetes.io/component" "" .metadata }}

{{- if not (has $component (list "controller" "default-backend" "admission-webhook")) }}
{{- if not $isKept }}
{{- fail (printf "%s %s is not part of ingress-nginx, and would be deleted: %s. If ingress-nginx is a subchart, disable it in your own chart instead" $kind $name $advice) }}
{{- end }}

{{- else if and (eq $kind "Service") (not (regexMatch "-(admission|metrics|defaultbackend)$" $name)) }}
{{- if not $isKept }}
{{- fail (printf "Service %s would be deleted: %s" $name $advice) }}
{{- end }}
{{- if eq (dig "spec" "selector" "app.kubernetes.io/instance" "" .) $.Release.Name }}
{{- fail (printf "Service %s still selects the pods of this release: switch it to Portcullis first" $name) }}
{{- end }}
{{- end }}

{{- end }}
{{- end }}
{{- end }}
{{- end }}
