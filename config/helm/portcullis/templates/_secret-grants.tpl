{{- /* Not empty if the gateway reads only the Secrets that their namespaces grant (docs/secret-grants.md). */ -}}
{{- define "portcullis.needsGrants" -}}
{{- if eq (toString .Values.rbac.secretAccess) "granted" }}true{{ end -}}
{{- end -}}

{{- /* The list .rules, without the rights that reach the Secrets of other namespaces. */ -}}
{{- define "portcullis.withoutSecrets" -}}
{{- $kept := list -}}
{{- range .rules -}}
{{- $resources := without .resources "secrets" -}}
{{- if not (include "portcullis.hasWebhook" $.root) -}}
{{- $resources = without $resources "validatingwebhookconfigurations" -}}
{{- end -}}
{{- if $resources }}{{ $kept = append $kept (set . "resources" $resources) }}{{ end -}}
{{- end -}}
{{- toYaml $kept -}}
{{- end -}}

{{- /* The names of the Secrets in the gateway's own namespace that its settings refer to. */ -}}
{{- define "portcullis.ownReferences" -}}
{{- $mesh := include "portcullis.meshSettings" . | fromYaml -}}
{{- $references := list (get $mesh "hbone-certificate") (get $mesh "mesh-edge-certificate") -}}
{{- range list "default-ssl-certificate" "ssl-session-ticket-secret" "rate-limit-server-secret" "hbone-certificate" "mesh-edge-certificate" -}}
{{- $references = append $references (include "portcullis.setting" (list $ .)) -}}
{{- end -}}
{{- range regexFindAll `secret:[a-z0-9./-]+` (include "portcullis.setting" (list . "mesh-trust-bundle")) -1 -}}
{{- $references = append $references (trimPrefix "secret:" .) -}}
{{- end -}}

{{- $names := list -}}
{{- range $references -}}
{{- $object := splitList "/" . -}}
{{- if and (eq (len $object) 2) (eq (first $object) (include "portcullis.namespace" $)) -}}
{{- $names = append $names (last $object) -}}
{{- end -}}
{{- end -}}
{{- /* An empty name in a rule would match a request for all Secrets. */ -}}
{{- $names | compact | uniq | toYaml -}}
{{- end -}}

{{- /* Fails for values with which the gateway could read more than the operator expects. */ -}}
{{- define "portcullis.checkSecretAccess" -}}
{{- range $key, $_ := omit .Values.rbac "secretAccess" -}}
{{- if regexMatch "(?i)secret|access" $key -}}
{{- fail (printf "rbac.%s is unknown: write rbac.secretAccess" $key) -}}
{{- end -}}
{{- end -}}
{{- $access := default "all" .Values.rbac.secretAccess | toString -}}
{{- /* Helm can be told to skip the schema. */ -}}
{{- if not (has $access (list "all" "granted")) -}}
{{- fail (printf "rbac.secretAccess is %q: write all or granted" $access) -}}
{{- end -}}
{{- $setting := include "portcullis.setting" (list . "secret-access") -}}
{{- if and $setting (ne $setting $access) -}}
{{- fail (printf "the secret-access setting is %s, but rbac.secretAccess is %s: remove the setting, and use only rbac.secretAccess, which also changes the rights" $setting $access) -}}
{{- end -}}

{{- if include "portcullis.needsGrants" . -}}
{{- $webhooks := .Values.controller.admissionWebhooks -}}
{{- if and $webhooks.enabled $webhooks.secrets -}}
{{- fail "controller.admissionWebhooks.secrets sends every TLS Secret to the gateway, which rbac.secretAccess: granted forbids: set it to false" -}}
{{- end -}}

{{- $caMode := include "portcullis.caMode" . -}}
{{- if or (eq $caMode "Gateway") (eq (include "portcullis.setting" (list . "ca")) "true") -}}
{{- fail "a workload CA in the gateway needs all Secrets, which rbac.secretAccess: granted forbids: use ca.enabled with ca.mode: Deployment, which has its own ServiceAccount" -}}
{{- end -}}
{{- $acme := include "portcullis.setting" (list . "acme-secret") | splitList "/" -}}
{{- if and $caMode (has .Values.ca.namespace (list (include "portcullis.namespace" .) (first $acme))) -}}
{{- fail (printf "ca.namespace is %s, where the gateway writes Secrets: with rbac.secretAccess: granted, choose a namespace that has neither the gateway nor its acme-secret" .Values.ca.namespace) -}}
{{- end -}}
{{- end -}}
{{- end -}}
