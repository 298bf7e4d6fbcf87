{{- if .Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/GatewayClass" }}
{{- /* A rendering without the Gateway API among its capabilities lacks the classes, which must not delete them. */}}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" "kustomize.toolkit.fluxcd.io/prune" "disabled" }}
{{- $resource := default dict .Values.controller.gatewayClassResource }}
{{- range include "portcullis.gatewayClasses" . | splitList "," | compact }}
{{- $isWaypoint := ne . (toString $resource.name) }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ . }}
  labels: {{- include "portcullis.labels" $ | nindent 4 }}
  annotations: {{- include "portcullis.merged" (list $keep (ternary dict $resource.annotations $isWaypoint)) | nindent 4 }}
spec:
  controllerName: {{ include (ternary "portcullis.waypointController" "portcullis.gatewayController" $isWaypoint) $ }}
{{- end }}
{{- end }}
