{{- with .Values.controller.admissionWebhooks }}
{{- if include "portcullis.hasWebhook" $ }}
{{- $service := default dict .service }}
{{- $port := default 443 $service.servicePort }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "portcullis.fullname" $ }}-admission
  namespace: {{ include "portcullis.namespace" $ }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
spec:
  {{- include "portcullis.serviceFields" $service | nindent 2 }}
  selector: {{- include "portcullis.selectorLabels" $ | nindent 4 }}
  ports:
  - name: https
    port: {{ $port }}
    targetPort: {{ include "portcullis.target" (list $ "webhook") }}
---
{{- /* The leader sets caBundle. */}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ include "portcullis.fullname" $ }}
  labels: {{- include "portcullis.labelsWith" (list $ .labels) | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
webhooks:
{{- if .enabled }}
- name: ingresses.portcullis.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: {{ .failurePolicy }}
  matchPolicy: Equivalent
  timeoutSeconds: {{ .timeoutSeconds }}
  {{- with .namespaceSelector }}
  namespaceSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .objectSelector }}
  objectSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
  - apiGroups: [networking.k8s.io]
    apiVersions: [v1]
    operations: [CREATE, UPDATE]
    resources: [ingresses]
  clientConfig:
    service:
      name: {{ include "portcullis.fullname" $ }}-admission
      namespace: {{ include "portcullis.namespace" $ }}
      port: {{ $port }}
      path: /networking/v1/ingresses
{{- end }}
{{- if include "portcullis.servesZtunnel" $ }}
{{- /* It has no selectors, because ztunnel gets the policies of all namespaces. */}}
- name: policies.portcullis.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: {{ .failurePolicy }}
  matchPolicy: Equivalent
  timeoutSeconds: {{ .timeoutSeconds }}
  rules:
  - apiGroups: [security.istio.io]
    apiVersions: [v1, v1beta1]
    operations: [CREATE, UPDATE]
    resources: [authorizationpolicies, peerauthentications]
  clientConfig:
    service:
      name: {{ include "portcullis.fullname" $ }}-admission
      namespace: {{ include "portcullis.namespace" $ }}
      port: {{ $port }}
      path: /security/v1/policies
{{- end }}
{{- if and .enabled .secrets }}
{{- $scope := $.Values.controller.scope }}
{{- if and $scope.namespaceSelector (not $scope.enabled) (not .namespaceSelector) }}
{{- fail "controller.admissionWebhooks.secrets with controller.scope.namespaceSelector requires controller.admissionWebhooks.namespaceSelector: set it to the same namespaces" }}
{{- end }}
{{- /* It only warns, so it must never delay or block the renewal of a certificate. */}}
- name: secrets.portcullis.dev
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Ignore
  matchPolicy: Equivalent
  timeoutSeconds: 2
  {{- if $scope.enabled }}
  namespaceSelector:
    matchLabels:
      kubernetes.io/metadata.name: {{ include "portcullis.scope" $ }}
  {{- else if .namespaceSelector }}
  namespaceSelector: {{- toYaml .namespaceSelector | nindent 4 }}
  {{- end }}
  matchConditions:
  - name: tls
    expression: has(object.type) && object.type == 'kubernetes.io/tls'
  rules:
  - apiGroups: [""]
    apiVersions: [v1]
    operations: [CREATE, UPDATE]
    resources: [secrets]
  clientConfig:
    service:
      name: {{ include "portcullis.fullname" $ }}-admission
      namespace: {{ include "portcullis.namespace" $ }}
      port: {{ $port }}
      path: /core/v1/secrets
{{- end }}
{{- end }}
{{- end }}
