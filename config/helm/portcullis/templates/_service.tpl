{{- /* The type and the addresses of a Service, from its values. */ -}}
{{- define "portcullis.serviceFields" -}}
{{- $names := list . "type" "clusterIP" "clusterIPs" "externalIPs" "sessionAffinity" "ipFamilyPolicy" "ipFamilies" -}}
{{- if eq (toString .type) "LoadBalancer" -}}
{{- $names = concat $names (list "loadBalancerIP" "loadBalancerClass" "loadBalancerSourceRanges") -}}
{{- end -}}
{{- include "portcullis.fields" $names -}}
{{- end -}}

{{- /* The externalTrafficPolicy of a Service for clients, or nothing for Cluster. Without a value, an upgrade keeps
Local, because Cluster would hide client addresses from allowlists. */ -}}
{{- define "portcullis.trafficPolicy" -}}
{{- $root := .root -}}
{{- with .values -}}
{{- if or (has .type (list "NodePort" "LoadBalancer")) (and .externalIPs $root.Values.ingressNginxDefaults) -}}
{{- if .externalTrafficPolicy -}}
{{- .externalTrafficPolicy -}}
{{- else if $root.Release.IsUpgrade -}}
{{- $live := lookup "v1" "Service" (include "portcullis.namespace" $root) .name -}}
{{- if eq (dig "spec" "externalTrafficPolicy" "" $live) "Local" }}Local{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* A Service for clients. .values has the form of controller.service, with a name. */ -}}
{{- define "portcullis.service" -}}
{{- $root := .root -}}
{{- $policy := include "portcullis.trafficPolicy" . -}}
{{- with $service := .values -}}
{{- $nodePorts := ternary (default dict .nodePorts) dict (has .type (list "NodePort" "LoadBalancer")) -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  namespace: {{ include "portcullis.namespace" $root }}
  labels: {{- include "portcullis.labelsWith" (list $root .labels) | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- include "portcullis.expandStrings" (dict "root" $root "value" .) | trim | nindent 4 }}
  {{- end }}
spec:
  {{- include "portcullis.serviceFields" . | nindent 2 }}
  {{- with $policy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- if eq (toString .type) "LoadBalancer" }}
  {{- with include "portcullis.text" .allocateLoadBalancerNodePorts }}
  allocateLoadBalancerNodePorts: {{ . }}
  {{- end }}
  {{- if and .healthCheckNodePort (eq $policy "Local") }}
  healthCheckNodePort: {{ .healthCheckNodePort }}
  {{- end }}
  {{- end }}
  {{- if and .trafficDistribution (semverCompare ">=1.31.0-0" $root.Capabilities.KubeVersion.Version) }}
  trafficDistribution: {{ .trafficDistribution }}
  {{- end }}
  selector: {{- include "portcullis.selectorLabels" $root | nindent 4 }}
  ports:
  {{- range $name, $isEnabled := dict "http" .enableHttp "https" .enableHttps }}
  {{- if $isEnabled }}
  - name: {{ $name }}
    port: {{ get $service.ports $name }}
    targetPort: {{ include "portcullis.target" (list $root (get (default dict $service.targetPorts) $name | default $name)) }}
    {{- if $service.appProtocol }}
    appProtocol: {{ $name }}
    {{- end }}
    {{- with get $nodePorts $name }}
    nodePort: {{ . }}
    {{- end }}
  {{- end }}
  {{- end }}
  {{- /* Without a value, as after `helm upgrade --reuse-values`, the default applies. */}}
  {{- if and .enableHttps (ne (toString .enableHttp3) "false") (include "portcullis.http3" $root) }}
  - name: http3
    port: {{ .ports.https }}
    protocol: UDP
    targetPort: http3
    {{- with $nodePorts.https }}
    nodePort: {{ . }}
    {{- end }}
  {{- end }}
  {{- with include "portcullis.gatewayPorts" $root }}{{ trim . | nindent 2 }}{{ end }}
  {{- range include "portcullis.streamPorts" $root | fromYamlArray }}
  - name: {{ .name }}
    port: {{ .port }}
    protocol: {{ .protocol }}
    targetPort: {{ include "portcullis.target" (list $root .name) }}
    {{- with get (get $nodePorts (lower .protocol) | default dict) (toString .port) }}
    nodePort: {{ . }}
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

{{- /* The setting publish-service. Without it, the gateway publishes the addresses of its nodes. */ -}}
{{- define "portcullis.publishService" -}}
{{- $publish := default dict .Values.controller.publishService -}}
{{- if and $publish.enabled $publish.pathOverride -}}
{{- $publish.pathOverride -}}
{{- else if and $publish.enabled (or (include "portcullis.hasExternalService" .) (include "portcullis.hasInternalService" .)) -}}
{{- include "portcullis.namespace" . }}/{{ include "portcullis.publishedService" . -}}
{{- else if and $publish.enabled (include "portcullis.hasGatewayServices" .) -}}
{{- /* The setting also names the namespace for the Services of Gateways. */ -}}
{{- include "portcullis.namespace" . }}/{{ include "portcullis.fullname" . -}}
{{- end -}}
{{- end -}}
