{{- $policy := .Values.controller.networkPolicy }}
{{- if $policy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ include "portcullis.namespace" . }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "portcullis.selectorLabels" . | nindent 6 }}
  {{- if .Values.ingressNginxDefaults }}
  {{- /* For a namespace that denies all traffic by default. */}}
  policyTypes: [Ingress, Egress]
  egress: [{}]
  {{- else }}
  policyTypes: [Ingress]
  {{- end }}
  ingress:
  - ports:
    {{- range include "portcullis.ports" . | fromYamlArray }}
    {{- if or (ne .name "admin") (include "portcullis.hasOpenMetrics" $) }}
    - { protocol: {{ .protocol }}, port: {{ .number }} }
    {{- end }}
    {{- end }}
    {{- if include "portcullis.hasGatewayServices" . }}
    - { protocol: TCP, port: 20000, endPort: 29999 }
    - { protocol: UDP, port: 20000, endPort: 29999 }
    {{- end }}
  {{- with $policy.adminFrom }}
  - from: {{- toYaml . | nindent 4 }}
    ports:
    - { protocol: TCP, port: {{ include "portcullis.target" (list $ "admin") }} }
  {{- end }}
{{- end }}
