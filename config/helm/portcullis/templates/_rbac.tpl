{{- /* A role named .name with the list .rules, and its binding to the gateway. Without .namespace, both are
cluster-wide. */ -}}
{{- define "portcullis.grant" -}}
{{- $kind := ternary "ClusterRole" "Role" (not .namespace) -}}
{{- $metadata := set (pick . "name" "namespace") "labels" (include "portcullis.labels" .root | fromYaml) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: {{- toYaml $metadata | nindent 2 }}
rules: {{- toYaml .rules | nindent 0 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ .name }} }
subjects: [{{ include "portcullis.subject" .root }}]
{{- end -}}

{{- define "portcullis.subject" -}}
{ kind: ServiceAccount, name: {{ include "portcullis.serviceAccountName" . }}, namespace: {{ include "portcullis.namespace" . }} }
{{- end -}}

{{- /* Not empty if the installer may lack permissions outside its namespaces. */ -}}
{{- define "portcullis.hasOnlyRoles" -}}
{{- if and .Values.rbac.scope .Values.controller.scope.enabled }}true{{ end -}}
{{- end -}}

{{- /* Rules, by namespace, for the objects that settings name outside the watched namespace. */ -}}
{{- define "portcullis.referenceRules" -}}
{{- $rules := dict -}}
{{- $settings := dict
  "secrets" (list "default-ssl-certificate" "ssl-session-ticket-secret" "rate-limit-server-secret")
  "configmaps" (list "configmap" "add-headers" "proxy-set-headers" "tcp-services-configmap" "udp-services-configmap") -}}
{{- range $resource, $names := $settings -}}
{{- range $names -}}
{{- $object := include "portcullis.setting" (list $ .) | splitList "/" -}}
{{- if and (eq (len $object) 2) (ne (first $object) (include "portcullis.scope" $)) -}}
{{- $rule := dict "apiGroups" (list "") "resources" (list $resource) "resourceNames" (rest $object) "verbs" (list "list" "watch") -}}
{{- $_ := set $rules (first $object) (append (get $rules (first $object) | default list) $rule) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $rules -}}
{{- end -}}

{{- /* Rules of the Role or ClusterRole in config/kubernetes/rbac.yaml, with the names of this release. */ -}}
{{- define "portcullis.rules" -}}
{{- $fullname := include "portcullis.fullname" .root -}}
{{- $own := dict "portcullis" $fullname "portcullis-session-tickets" (printf "%s-session-tickets" $fullname) -}}
{{- $_ := set $own "portcullis-tcp" (printf "%s-tcp" $fullname) -}}
{{- $_ := set $own "portcullis-udp" (printf "%s-udp" $fullname) -}}
{{- $election := include "portcullis.electionID" .root -}}
{{- $_ := set $own "portcullis-leader" $election -}}
{{- /* The gateway derives the names of these Secrets in the same way. */ -}}
{{- $installation := trimSuffix "-leader" $election -}}
{{- $_ := set $own "portcullis-admission" (printf "%s-admission" $installation) -}}
{{- range until 16 -}}
{{- $_ := set $own (printf "portcullis-fallbacks-%02d" .) (printf "%s-fallbacks-%02d" $installation .) -}}
{{- end -}}
{{- range splitList "\n---\n" (.root.Files.Get "files/rbac.yaml") -}}
{{- $object := fromYaml . -}}
{{- if eq $object.kind $.kind -}}
{{- range $object.rules -}}
{{- $rule := . -}}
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

{{- define "portcullis.gatewayClassRules" -}}
{{- /* The leader marks a class that was created by hand as part of the release. */ -}}
- { apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses], resourceNames: {{ include "portcullis.gatewayClasses" . | splitList "," | toJson }}, verbs: [patch] }
{{- /* The RoleBinding of a scoped installation does not cover these, which are cluster-scoped. */}}
{{- if .Values.controller.scope.enabled }}
- { apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses], verbs: [list, watch] }
- { apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses/status], verbs: [patch] }
- { apiGroups: [certificates.k8s.io], resources: [clustertrustbundles], verbs: [list, watch] }
{{- end }}
{{- end -}}
