{{- if include "portcullis.caMode" . }}
{{- $ca := .Values.ca }}
{{- $name := printf "%s-ca" (include "portcullis.fullname" .) }}
{{- if and (include "portcullis.servesZtunnel" .) (or (eq $ca.mode "Gateway") $ca.listenedNamespaces (not $ca.trustedNodeAccounts)) }}
{{- fail "mesh.ztunnel.enabled requires ca.mode=Deployment and ca.trustedNodeAccounts, and no ca.listenedNamespaces" }}
{{- end }}
{{- if eq $ca.mode "Gateway" }}
{{- if or $ca.listenedNamespaces $ca.extraArgs .Values.controller.scope.enabled }}
{{- fail "ca.listenedNamespaces, ca.extraArgs and controller.scope.enabled require ca.mode=Deployment" }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ include "portcullis.namespace" . }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
spec:
  selector: {{- include "portcullis.selectorLabels" . | nindent 4 }}
  ports:
  - { name: tls-citadel, port: 8060, targetPort: {{ include "portcullis.target" (list . "ca") }} }
  - { name: tls-istiod, port: 15012, targetPort: {{ include "portcullis.target" (list . "ca") }} }
  {{- if ($ca.bundleEndpoint).enabled }}
  - { name: tls-bundle, port: 8061, targetPort: {{ include "portcullis.target" (list . "ca-bundle") }} }
  {{- end }}
{{- end }}
{{- range $index, $service := $ca.services }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $service }}
  namespace: {{ $ca.namespace }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
spec:
  {{- if eq $ca.mode "Gateway" }}
  type: ExternalName
  externalName: {{ $name }}.{{ include "portcullis.namespace" $ }}.svc.{{ $ca.clusterDomain }}
  {{- else }}
  selector: {{- include "portcullis.caSelectorLabels" $ | nindent 4 }}
  ports:
  - { name: tls-citadel, port: 8060, targetPort: ca }
  - { name: tls-istiod, port: 15012, targetPort: ca }
  {{- if ($ca.bundleEndpoint).enabled }}
  - { name: tls-bundle, port: 8061, targetPort: ca-bundle }
  {{- end }}
  {{- /* In one Service only, so that each pod is scraped once. */}}
  {{- if eq $index 0 }}
  - { name: http-monitoring, port: 15014, targetPort: admin }
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}
