{{- $controller := .Values.controller }}
apiVersion: apps/v1
kind: {{ $controller.kind }}
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  {{- with $controller.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if and (eq $controller.kind "Deployment") (not $controller.autoscaling.enabled) }}
  replicas: {{ $controller.replicaCount }}
  {{- end }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit }}
  minReadySeconds: {{ $controller.minReadySeconds }}
  selector:
    matchLabels: {{- include "portcullis.selectorLabels" . | nindent 6 }}
  {{- if eq $controller.kind "Deployment" }}
  strategy:
    {{- if $controller.updateStrategy }}
    {{- toYaml $controller.updateStrategy | nindent 4 }}
    {{- else }}
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
    {{- end }}
  {{- else if $controller.updateStrategy }}
  updateStrategy: {{- toYaml $controller.updateStrategy | nindent 4 }}
  {{- end }}
  template:
    metadata:
      labels:
        {{- include "portcullis.selectorLabels" . | nindent 8 }}
        {{- if (.Values.mesh).enabled }}
        # Otherwise ztunnel could take over port 15008 of the pod.
        istio.io/dataplane-mode: none
        {{- end }}
        {{- with $controller.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- /* A volume on disk would keep the cluster autoscaler from removing the node. */}}
      {{- $evictable := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "request-buffers" }}
      annotations: {{- merge (dict) ($controller.podAnnotations | default dict) $evictable | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ include "portcullis.serviceAccountName" . }}
      automountServiceAccountToken: true
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with $controller.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      hostNetwork: {{ $controller.hostNetwork }}
      dnsPolicy: {{ $controller.dnsPolicy }}
      {{- range $field := list "dnsConfig" "hostAliases" "runtimeClassName" }}
      {{- with get $controller $field }}
      {{ $field }}: {{- include "portcullis.expandYaml" (dict "root" $ "value" .) | nindent 8 }}
      {{- end }}
      {{- end }}
      terminationGracePeriodSeconds: {{ $controller.terminationGracePeriodSeconds }}
      {{- $podSecurity := include "portcullis.podSecurityContext" . | fromYaml }}
      securityContext:
        {{- include "portcullis.override" (dict "defaults" $podSecurity "value" $controller.podSecurityContext) | nindent 8 }}
      {{- with $controller.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $controller.tolerations }}
      tolerations: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with $controller.affinity }}
      affinity: {{- include "portcullis.expandYaml" (dict "root" $ "value" .) | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
      {{- if $controller.topologySpreadConstraints }}
      {{- include "portcullis.expandYaml" (dict "root" $ "value" $controller.topologySpreadConstraints) | nindent 6 }}
      {{- else }}
      {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
      - maxSkew: 1
        topologyKey: {{ . }}
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {{- include "portcullis.selectorLabels" $ | nindent 12 }}
      {{- end }}
      {{- end }}
      {{- with $controller.extraInitContainers }}
      initContainers: {{- include "portcullis.expandYaml" (dict "root" $ "value" .) | nindent 6 }}
      {{- end }}
      containers:
      - name: controller
        image: {{ include "portcullis.image" . }}
        imagePullPolicy: {{ $controller.image.pullPolicy }}
        args:
        - serve
        - --source=kubernetes
        - --configmap={{ .Release.Namespace }}/{{ include "portcullis.fullname" . }}
        - --ingress-class={{ default $controller.ingressClassResource.name $controller.ingressClass }}
        - --controller-class={{ include "portcullis.ingressController" . }}
        - --http-port={{ $controller.containerPort.http }}
        - --https-port={{ $controller.containerPort.https }}
        - "--admin-bind-address=::"
        - --admin-port={{ $controller.metrics.port }}
        - --state-dir=/var/lib/portcullis
        - --election-id={{ include "portcullis.electionID" . }}
        {{- if $controller.publishService.enabled }}
        - --publish-service={{ default (printf "%s/%s" .Release.Namespace (include "portcullis.publishedService" .)) $controller.publishService.pathOverride }}
        {{- end }}
        {{- if $controller.reportNodeInternalIp }}
        - --report-node-internal-ip-address
        {{- end }}
        {{- if $controller.enableTopologyAwareRouting }}
        - --enable-topology-aware-routing
        {{- end }}
        {{- if $controller.ingressClassByName }}
        - --ingress-class-by-name
        {{- end }}
        {{- if $controller.watchIngressWithoutClass }}
        - --watch-ingress-without-class
        {{- end }}
        {{- if $controller.scope.enabled }}
        - --watch-namespace={{ include "portcullis.scope" . }}
        {{- else if $controller.scope.namespaceSelector }}
        - {{ printf "--watch-namespace-selector=%s" $controller.scope.namespaceSelector | quote }}
        {{- end }}
        {{- if $controller.admissionWebhooks.enabled }}
        - --validating-webhook=:{{ $controller.admissionWebhooks.port }}
        - --validating-webhook-configuration={{ include "portcullis.fullname" . }}
        {{- end }}
        {{- range $protocol := list "tcp" "udp" }}
        {{- if get $.Values $protocol }}
        - --{{ $protocol }}-services-configmap={{ $.Release.Namespace }}/{{ include "portcullis.fullname" $ }}-{{ $protocol }}
        {{- end }}
        {{- end }}
        {{- range $flag, $value := $controller.extraArgs }}
        {{- /* An empty value stands for a switch, as in the chart of ingress-nginx. */}}
        {{- $value = include "portcullis.text" $value }}
        - {{ ternary (printf "--%s" $flag) (printf "--%s=%s" $flag $value) (empty $value) | quote }}
        {{- end }}
        env:
        - name: POD_NAME
          valueFrom: { fieldRef: { fieldPath: metadata.name } }
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - { name: TMPDIR, value: /var/cache/portcullis }
        {{- with include "portcullis.meshEnv" . }}{{ trim . | nindent 8 }}{{ end }}
        {{- with $controller.extraEnvs }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ports:
        - name: http
          containerPort: {{ $controller.containerPort.http }}
          {{- if $controller.hostPort.enabled }}
          hostPort: {{ $controller.hostPort.ports.http }}
          {{- end }}
        - name: https
          containerPort: {{ $controller.containerPort.https }}
          {{- if $controller.hostPort.enabled }}
          hostPort: {{ $controller.hostPort.ports.https }}
          {{- end }}
        {{- if include "portcullis.http3" $ }}
        - name: http3
          containerPort: {{ $controller.containerPort.https }}
          protocol: UDP
          {{- if $controller.hostPort.enabled }}
          hostPort: {{ $controller.hostPort.ports.https }}
          {{- end }}
        {{- end }}
        {{- range $protocol := list "tcp" "udp" }}
        {{- range $port, $_ := get $.Values $protocol }}
        - name: {{ include "portcullis.streamPort" (dict "root" $ "port" $port "protocol" $protocol) }}
          containerPort: {{ $port }}
          protocol: {{ upper $protocol }}
          {{- if $controller.hostPort.enabled }}
          hostPort: {{ $port }}
          {{- end }}
        {{- end }}
        {{- end }}
        {{- range $name, $port := include "portcullis.meshPorts" . | fromYaml }}
        - { name: {{ $name }}, containerPort: {{ $port }} }
        {{- end }}
        - name: admin
          containerPort: {{ $controller.metrics.port }}
        {{- if $controller.admissionWebhooks.enabled }}
        - name: webhook
          containerPort: {{ $controller.admissionWebhooks.port }}
        {{- end }}
        readinessProbe:
          httpGet: { path: /readyz, port: admin }
          {{- omit $controller.readinessProbe "httpGet" | toYaml | nindent 10 }}
        livenessProbe:
          httpGet: { path: /healthz, port: admin }
          {{- omit $controller.livenessProbe "httpGet" | toYaml | nindent 10 }}
        {{- with include "portcullis.lifecycle" . }}
        lifecycle: {{- nindent 10 . }}
        {{- end }}
        {{- with $controller.resources }}
        resources: {{- toYaml . | nindent 10 }}
        {{- end }}
        securityContext: {{- include "portcullis.containerSecurityContext" . | nindent 10 }}
        volumeMounts:
        - { name: state, mountPath: /var/lib/portcullis }
        - { name: request-buffers, mountPath: /var/cache/portcullis }
        {{- with include "portcullis.meshIdentityPath" . }}
        - { name: mesh-identity, mountPath: {{ . }}, readOnly: true }
        {{- end }}
        {{- with $controller.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- /* After the gateway, because `kubectl exec` and `kubectl logs` use the first container. */}}
      {{- with $controller.extraContainers }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      volumes:
      # In memory, because the cached objects contain private keys.
      - name: state
        emptyDir: { medium: Memory, sizeLimit: {{ $controller.stateSizeLimit }} }
      # The setting request-buffer-limit bounds its size.
      - name: request-buffers
        emptyDir: {}
      {{- if include "portcullis.meshIdentityPath" . }}
      {{- include "portcullis.meshIdentityVolume" . | nindent 6 }}
      {{- end }}
      {{- with $controller.extraVolumes }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
