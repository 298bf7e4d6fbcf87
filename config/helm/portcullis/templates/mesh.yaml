{{- if (.Values.mesh).enabled }}
{{- if .Values.controller.scope.enabled }}
{{- fail "mesh.enabled requires permissions in all namespaces: set controller.scope.enabled to false" }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "portcullis.fullname" . }}-mesh
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "portcullis.labels" . | nindent 4 }}
    istio.io/use-waypoint: none
spec:
  selector: {{- include "portcullis.selectorLabels" . | nindent 4 }}
  ports:
  - { name: tls-mesh, port: 15443, targetPort: mesh }
  - { name: hbone, port: 15008, targetPort: hbone }
{{- if .Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/GatewayClass" }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ include "portcullis.fullname" . }}-waypoint
  labels: {{- include "portcullis.labels" . | nindent 4 }}
spec:
  controllerName: {{ include "portcullis.waypointController" . }}
{{- end }}
{{- end }}
