{{- /* A Service for clients. .values has the form of controller.service, with a name. */ -}}
{{- define "portcullis.service" -}}
{{- $root := .root -}}
{{- with .values -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  namespace: {{ $root.Release.Namespace }}
  labels:
    {{- include "portcullis.labels" $root | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .annotations }}
  annotations: {{- include "portcullis.expandStrings" (dict "root" $root "value" .) | trim | nindent 4 }}
  {{- end }}
spec:
  type: {{ .type }}
  {{- with .clusterIP }}
  clusterIP: {{ . }}
  {{- end }}
  {{- with .externalIPs }}
  externalIPs: {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- if eq .type "LoadBalancer" }}
  {{- with .loadBalancerIP }}
  loadBalancerIP: {{ . }}
  {{- end }}
  {{- with .loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if and .externalTrafficPolicy (ne .type "ClusterIP") }}
  externalTrafficPolicy: {{ .externalTrafficPolicy }}
  {{- end }}
  {{- with .sessionAffinity }}
  sessionAffinity: {{ . }}
  {{- end }}
  {{- with .ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with .ipFamilies }}
  ipFamilies: {{- toYaml . | nindent 2 }}
  {{- end }}
  selector: {{- include "portcullis.selectorLabels" $root | nindent 4 }}
  ports:
  {{- if .enableHttp }}
  - name: http
    port: {{ .ports.http }}
    targetPort: {{ (.targetPorts).http | default "http" }}
    {{- if and .nodePorts.http (ne .type "ClusterIP") }}
    nodePort: {{ .nodePorts.http }}
    {{- end }}
  {{- end }}
  {{- if .enableHttps }}
  - name: https
    port: {{ .ports.https }}
    targetPort: {{ (.targetPorts).https | default "https" }}
    {{- if and .nodePorts.https (ne .type "ClusterIP") }}
    nodePort: {{ .nodePorts.https }}
    {{- end }}
  {{- end }}
  {{- /* Without a value, as after `helm upgrade --reuse-values`, the default applies. */}}
  {{- if and .enableHttps (ne (toString .enableHttp3) "false") (include "portcullis.http3" $root) }}
  - name: http3
    port: {{ .ports.https }}
    protocol: UDP
    targetPort: http3
    {{- if and .nodePorts.https (ne .type "ClusterIP") }}
    nodePort: {{ .nodePorts.https }}
    {{- end }}
  {{- end }}
  {{- with include "portcullis.gatewayPorts" $root }}{{ trim . | nindent 2 }}{{ end }}
  {{- $service := . }}
  {{- range $protocol := list "tcp" "udp" }}
  {{- range $port, $_ := get $root.Values $protocol }}
  {{- $name := include "portcullis.streamPort" (dict "root" $root "port" $port "protocol" $protocol) }}
  - name: {{ $name }}
    port: {{ $port }}
    protocol: {{ upper $protocol }}
    targetPort: {{ $name }}
    {{- $nodePort := get (default dict (get $service.nodePorts $protocol)) $port }}
    {{- if and $nodePort (ne $service.type "ClusterIP") }}
    nodePort: {{ $nodePort }}
    {{- end }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{- /* Not empty if the Service of controller.service is created. Without a value, as after `helm upgrade
--reuse-values`, it is. */ -}}
{{- define "portcullis.hasExternalService" -}}
{{- with .Values.controller.service -}}
{{- if and .enabled (ne (toString (.external).enabled) "false") }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- /* Not empty if the internal Service is created. A load balancer is public unless something marks it as internal. */ -}}
{{- define "portcullis.hasInternalService" -}}
{{- $service := .Values.controller.service -}}
{{- with $service.internal -}}
{{- $isInternal := or .annotations .loadBalancerClass (ne (.type | default $service.type) "LoadBalancer") -}}
{{- if and $service.enabled .enabled $isInternal }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- /* The Service whose addresses are written to the status of Ingresses and Gateways. */ -}}
{{- define "portcullis.publishedService" -}}
{{- include "portcullis.fullname" . -}}
{{- if and (include "portcullis.hasInternalService" .) (not (include "portcullis.hasExternalService" .)) }}-internal{{ end -}}
{{- end -}}
