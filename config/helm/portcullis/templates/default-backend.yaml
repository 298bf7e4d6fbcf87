{{- with .Values.defaultBackend }}
{{- if and .enabled (or .image.repository .image.image) }}
{{- $name := printf "%s-default-backend" (include "portcullis.fullname" $) }}
{{- $selector := set (include "portcullis.selectorLabels" $ | fromYaml) "app.kubernetes.io/component" "default-backend" }}
{{- $labels := merge (dict) $selector (include "portcullis.commonLabels" $ | fromYaml) }}
{{- $image := list (default $.Values.global.image.registry .image.registry) .image.image | compact | join "/" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  replicas: {{ .replicaCount }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (dict) $labels (default dict .podLabels) | toYaml | nindent 8 }}
      annotations: {{- toYaml .podAnnotations | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      imagePullSecrets: {{- toYaml $.Values.imagePullSecrets | nindent 8 }}
      {{- $placement := pick . "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" }}
      {{- include "portcullis.expandYaml" (dict "root" $ "value" $placement) | nindent 6 }}
      volumes: {{- include "portcullis.expandYaml" (dict "root" $ "value" .extraVolumes) | nindent 8 }}
      containers:
      - name: default-backend
        image: "{{ default $image .image.repository }}:{{ .image.tag }}{{ with .image.digest }}@{{ . }}{{ end }}"
        imagePullPolicy: {{ .image.pullPolicy }}
        args:
        {{- range $flag, $value := .extraArgs }}
        - {{ list (printf "--%s" $flag) (include "portcullis.text" $value) | compact | join "=" | quote }}
        {{- end }}
        env: {{- toYaml .extraEnvs | nindent 10 }}
        ports: [{ name: http, containerPort: {{ .port }} }]
        readinessProbe:
          httpGet: { path: /healthz, port: http }
        resources: {{- toYaml .resources | nindent 10 }}
        volumeMounts: {{- toYaml .extraVolumeMounts | nindent 10 }}
        securityContext:
          runAsUser: {{ .image.runAsUser | int64 }}
          allowPrivilegeEscalation: false
          runAsNonRoot: true
          capabilities: { drop: [ALL] }
          seccompProfile: { type: RuntimeDefault }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector: {{- toYaml $selector | nindent 4 }}
  ports: [{ name: http, port: 80, targetPort: http }]
{{- range .extraConfigMaps }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- merge (dict) $labels (default dict .labels) | toYaml | nindent 4 }}
data: {{- toYaml .data | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
