{{- $controller := .Values.controller }}
{{- $name := include "portcullis.fullname" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "portcullis.serviceAccountName" . }}
  namespace: {{ include "portcullis.namespace" . }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: {{ .Values.serviceAccount.automountServiceAccountToken }}
{{- end }}
{{- if .Values.rbac.create }}
{{- $own := include "portcullis.rules" (dict "root" . "kind" "Role") | fromYamlArray }}
{{- include "portcullis.grant" (dict "root" . "name" $name "namespace" (include "portcullis.namespace" .) "rules" $own) }}
{{- $rules := include "portcullis.rules" (dict "root" . "kind" "ClusterRole") | fromYamlArray }}
{{- if include "portcullis.needsGrants" . }}
{{- $rules = include "portcullis.withoutSecrets" (dict "root" . "rules" $rules) | fromYamlArray }}
{{- end }}
{{- if not $controller.scope.enabled }}
{{- include "portcullis.grant" (dict "root" . "name" $name "rules" $rules) }}
{{- else }}

{{- if include "portcullis.hasOnlyRoles" . }}
{{- /* An installer can grant only the permissions that it has. */}}
{{- $namespaced := list }}
{{- $extensions := list "apiextensions.k8s.io" "gateway.envoyproxy.io" "gateway.kgateway.dev" "gateway.networking.k8s.io" "kuadrant.io" "networking.gke.io" "security.istio.io" }}
{{- range $rules }}
{{- $resources := without .resources "ingressclasses" "namespaces" "nodes" "clustertrustbundles" "validatingwebhookconfigurations" }}
{{- if and $resources (not (has (first .apiGroups) $extensions)) }}
{{- $namespaced = append $namespaced (set . "resources" $resources) }}
{{- end }}
{{- end }}
{{- include "portcullis.grant" (dict "root" . "name" (print $name "-watch") "namespace" (include "portcullis.scope" .) "rules" $namespaced) }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
rules: {{- toYaml $rules | nindent 0 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-scope
  namespace: {{ include "portcullis.scope" . }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }} }
subjects: [{{ include "portcullis.subject" . }}]
{{- end }}

{{- /* A RoleBinding does not cover cluster-scoped resources. */}}
{{- $cluster := list }}
{{- $published := include "portcullis.setting" (list . "publish-service") | default (include "portcullis.publishService" .) }}
{{- $needsNodes := or $controller.enableTopologyAwareRouting (not (or $published (include "portcullis.setting" (list . "publish-status-address")))) }}
{{- range $rules }}
{{- if or (and $needsNodes (has "nodes" .resources)) (and (include "portcullis.hasWebhook" $) (has "validatingwebhookconfigurations" .resources)) }}
{{- $cluster = append $cluster . }}
{{- end }}
{{- end }}
{{- if and .Values.ingressNginxDefaults (not .Values.rbac.scope) }}
{{- $cluster = append $cluster (dict "apiGroups" (list "networking.k8s.io") "resources" (list "ingressclasses") "verbs" (list "list" "watch")) }}
{{- end }}
{{- with $cluster }}
{{- include "portcullis.grant" (dict "root" $ "name" (print $name "-cluster") "rules" .) }}
{{- end }}

{{- if and $published (ne $published (printf "%s/%s" (include "portcullis.namespace" .) (include "portcullis.publishedService" .))) }}
{{- $service := replace "$(POD_NAMESPACE)" (include "portcullis.namespace" .) $published | splitList "/" }}
{{- $rule := dict "apiGroups" (list "") "resources" (list "services") "resourceNames" (rest $service) "verbs" (list "get") }}
{{- include "portcullis.grant" (dict "root" . "name" (print $name "-publish") "namespace" (first $service) "rules" (list $rule)) }}
{{- end }}
{{- range $namespace, $references := include "portcullis.referenceRules" . | fromYaml }}
{{- include "portcullis.grant" (dict "root" $ "name" (print $name "-references") "namespace" $namespace "rules" $references) }}
{{- end }}
{{- end }}
{{- end }}
