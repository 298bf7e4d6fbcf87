{{- if include "portcullis.hasMesh" . }}
{{- if .Values.controller.scope.enabled }}
{{- fail "mesh.enabled requires permissions in all namespaces: set controller.scope.enabled to false" }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "portcullis.fullname" . }}-mesh
  namespace: {{ include "portcullis.namespace" . }}
  labels: {{- include "portcullis.labelsWith" (list . (dict "istio.io/use-waypoint" "none")) | nindent 4 }}
spec:
  selector: {{- include "portcullis.selectorLabels" . | nindent 4 }}
  ports:
  - { name: tls-mesh, port: 15443, targetPort: {{ include "portcullis.target" (list . "mesh") }} }
  - { name: hbone, port: 15008, targetPort: {{ include "portcullis.target" (list . "hbone") }} }
{{- if and (.Values.mesh.edgeIdentity).enabled (not .Values.mesh.edgeIdentity.certificate) }}
---
# No pod runs with this account. It only names the identity of public clients in the mesh.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "portcullis.fullname" . }}-edge
  namespace: {{ include "portcullis.namespace" . }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
{{- else if ((.Values.mesh).edgeIdentity).enabled }}
{{- fail "mesh.edgeIdentity.enabled has no effect without the mesh: set mesh.enabled to true" }}
{{- end }}
