{{- include "portcullis.checkSecretAccess" . }}
{{- if and .Values.rbac.create (include "portcullis.needsGrants" .) }}
{{- $name := include "portcullis.fullname" . }}
{{- $namespace := include "portcullis.namespace" . }}
{{- $read := dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "get" "list" "watch") }}
{{- /* Not bound. A namespace grants all its Secrets with a RoleBinding to it. */}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-secrets
  labels: {{- include "portcullis.labels" . | nindent 4 }}
rules: {{- toYaml (list $read) | nindent 0 }}

{{- with include "portcullis.ownReferences" . | fromYamlArray }}
{{- $rule := merge (dict "resourceNames" .) $read }}
{{- include "portcullis.grant" (dict "root" $ "name" (print $name "-own-secrets") "namespace" $namespace "rules" (list $rule)) }}
{{- end }}

{{- /* Some of the gateway's rights to write lead to other Secrets, and RBAC cannot narrow them. */}}
{{- $tickets := list (printf "%s/%s-session-tickets" $namespace $name) (include "portcullis.setting" (list . "ssl-session-ticket-secret")) }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-writes
  labels: {{- include "portcullis.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - { apiGroups: [""], apiVersions: ["*"], resources: [secrets], operations: [CREATE, UPDATE] }
    - { apiGroups: [networking.k8s.io], apiVersions: ["*"], resources: [ingresses/status], operations: [UPDATE] }
    - { apiGroups: [admissionregistration.k8s.io], apiVersions: ["*"], resources: [validatingwebhookconfigurations], operations: [UPDATE] }
  matchConditions:
  - name: gateway
    expression: request.userInfo.username == 'system:serviceaccount:{{ $namespace }}:{{ include "portcullis.serviceAccountName" . }}'
  variables:
  - name: isSecret
    expression: request.resource.resource == 'secrets'
  {{- range $field := list "labels" "annotations" }}
  - name: {{ $field }}
    expression: object.metadata.?{{ $field }}.orValue({})
  - name: old{{ title $field }}
    expression: "oldObject == null ? {} : oldObject.metadata.?{{ $field }}.orValue({})"
  {{- end }}
  validations:
  {{- /* Kubernetes fills the first type with the token of any ServiceAccount of the namespace, and accepts the second
  as a credential. */}}
  - message: the gateway may not write Secrets with tokens of Kubernetes
    expression: >-
      !variables.isSecret || !(object.type in ['kubernetes.io/service-account-token', 'bootstrap.kubernetes.io/token'])

  {{- /* RBAC restricts `patch` by name, but not `create`. Another program could trust a Secret for its name. */}}
  - message: the gateway may create only its own Secrets
    expression: >-
      !variables.isSecret || request.operation != 'CREATE'
      || request.namespace + '/' + object.metadata.name in {{ compact $tickets | toJson }}
      || authorizer.group('').resource('secrets').namespace(request.namespace).name(object.metadata.name).check('patch').allowed()

  {{- /* They instruct programs with wider rights: Helm finds its releases by label, and another controller runs the
  snippets of its Ingresses. A write to the status of an Ingress can also change its metadata. */}}
  {{- range $field := list "labels" "annotations" }}
  - message: the gateway may not change the {{ $field }} of this object
    expression: >-
      variables.{{ $field }} == variables.old{{ title $field }}
      || variables.isSecret && variables.{{ $field }}.all(key,
      key.startsWith('portcullis.dev/')
      || key in variables.old{{ title $field }} && variables.old{{ title $field }}[key] == variables.{{ $field }}[key])
  {{- end }}

  {{- /* A webhook receives each object that its rules select, also a Secret. */}}
  {{- $fields := list }}
  {{- range list "?name" "?rules" "clientConfig.?service" "clientConfig.?url" "?namespaceSelector" "?objectSelector" "?matchConditions" "?failurePolicy" }}
  {{- $fields = append $fields (print "hook." .) }}
  {{- end }}
  - message: the gateway may not change what its webhook receives
    expression: >-
      request.resource.resource != 'validatingwebhookconfigurations'
      || object.webhooks.map(hook, [{{ join ", " $fields }}])
      == oldObject.webhooks.map(hook, [{{ join ", " $fields }}])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-writes
  labels: {{- include "portcullis.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-writes
  validationActions: [Deny]
{{- end }}
