{{- $controller := .Values.controller }}
{{- $ports := include "portcullis.ports" . | fromYamlArray }}
{{- if $controller.sharePorts }}
{{- if not $controller.hostNetwork }}
{{- fail "controller.sharePorts requires controller.hostNetwork: enable it, or disable sharePorts" }}
{{- end }}
{{- range $ports }}
{{- if eq .protocol "UDP" }}
{{- fail (printf "controller.sharePorts cannot share the UDP port %v (%s): remove that port, or disable sharePorts" .number .name) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: {{ $controller.kind }}
metadata:
  name: {{ include "portcullis.fullname" . }}
  namespace: {{ include "portcullis.namespace" . }}
  labels: {{- include "portcullis.labels" . | nindent 4 }}
  {{- with $controller.annotations }}
  annotations: {{- include "portcullis.strings" . | nindent 4 }}
  {{- end }}
spec:
  {{- if eq $controller.kind "Deployment" }}
  {{- if not (include "portcullis.autoscaler" .) }}
  replicas: {{ include "portcullis.replicas" . }}
  {{- end }}
  {{- with $controller.progressDeadlineSeconds }}
  progressDeadlineSeconds: {{ . }}
  {{- end }}
  {{- end }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit }}
  {{- /* `helm --wait` must not return before kube-proxy leads to the webhook of a new pod. */}}
  minReadySeconds: {{ $controller.minReadySeconds | default (ternary 3 0 (not (empty $controller.admissionWebhooks.enabled))) }}
  selector:
    matchLabels: {{- include "portcullis.selectorLabels" . | nindent 6 }}
  {{ ternary "strategy" "updateStrategy" (eq $controller.kind "Deployment") }}:
    {{- if $controller.updateStrategy }}
    {{- toYaml $controller.updateStrategy | nindent 4 }}
    {{- else if or $controller.sharePorts (and (eq $controller.kind "Deployment") (not (include "portcullis.usesNodePorts" .))) }}
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
    {{- else }}
    {{- /* An additional pod would wait for a node on which its ports are free. */}}
    rollingUpdate: { maxSurge: 0, maxUnavailable: 1 }
    {{- end }}
  template:
    metadata:
      {{- /* Otherwise ztunnel could take over port 15008 of the pod. */}}
      {{- $mesh := ternary (dict "istio.io/dataplane-mode" "none") dict (not (not (include "portcullis.hasMesh" .))) }}
      {{- $selector := include "portcullis.selectorLabels" . | fromYaml }}
      labels: {{- include "portcullis.merged" (list .Values.commonLabels $controller.labels $mesh $controller.podLabels $selector) | nindent 8 }}
      {{- /* A volume on disk would keep the cluster autoscaler from removing the node. */}}
      {{- $evictable := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "request-buffers" }}
      annotations: {{- include "portcullis.merged" (list $evictable $controller.podAnnotations) | nindent 8 }}
    spec:
      serviceAccountName: {{ include "portcullis.serviceAccountName" . }}
      {{- /* The gateway requires a token, so it is only left out if the values mount one. */}}
      {{- $mountsToken := contains "/run/secrets/kubernetes.io/serviceaccount" (toJson $controller.extraVolumeMounts) }}
      automountServiceAccountToken: {{ or .Values.serviceAccount.automountServiceAccountToken (not $mountsToken) }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      hostNetwork: {{ default false $controller.hostNetwork }}
      {{- include "portcullis.fields" (list $controller "dnsPolicy" "dnsConfig" "hostname" "nodeSelector" "priorityClassName" "runtimeClassName" "shareProcessNamespace" "tolerations") | nindent 6 }}
      {{- include "portcullis.expand" (dict "root" . "text" (include "portcullis.fields" (list $controller "affinity" "hostAliases"))) | nindent 6 }}
      terminationGracePeriodSeconds: {{ $controller.terminationGracePeriodSeconds }}
      {{- $security := include "portcullis.securityContexts" . | fromYaml }}
      securityContext: {{- toYaml $security.pod | nindent 8 }}
      topologySpreadConstraints:
      {{- with $controller.topologySpreadConstraints }}
      {{- include "portcullis.expandYaml" (dict "root" $ "value" .) | nindent 6 }}
      {{- else }}
      {{- include "portcullis.spread" (dict "kind" $controller.kind "selector" $selector) | nindent 6 }}
      {{- end }}
      {{- with $controller.extraInitContainers }}
      initContainers: {{- include "portcullis.expandYaml" (dict "root" $ "value" .) | nindent 6 }}
      {{- end }}
      containers:
      - name: {{ default "controller" $controller.containerName }}
        image: {{ include "portcullis.image" . }}
        imagePullPolicy: {{ $controller.image.pullPolicy }}
        args:
        - serve
        {{- range include "portcullis.flags" . | splitList "\n" | compact }}
        - {{ ternary (quote .) . (regexMatch " |:$" .) }}
        {{- end }}
        {{- $inFlags := list "http-port" "https-port" "admin-port" "healthz-port" "admin-bind-address" "healthz-host" }}
        {{- $extraArgs := deepCopy (default dict $controller.extraArgs) }}
        {{- range $inFlags }}{{ $_ := unset $extraArgs . }}{{ end }}
        {{- include "portcullis.extraArgs" $extraArgs | trim | nindent 8 }}
        env: {{- include "portcullis.env" . | trim | nindent 8 }}
        {{- if not $controller.sharePorts }}
        ports:
        {{- range $ports }}
        {{- if .isDeclared }}
        - name: {{ .name }}
          containerPort: {{ .number }}
          protocol: {{ .protocol }}
          {{- with .hostPort }}
          hostPort: {{ . }}
          {{- end }}
        {{- end }}
        {{- end }}
        {{- end }}
        {{- include "portcullis.probes" . | trim | nindent 8 }}
        {{- with include "portcullis.lifecycle" . }}
        lifecycle: {{- nindent 10 . }}
        {{- end }}
        {{- include "portcullis.fields" (list $controller "resources") | nindent 8 }}
        {{- if semverCompare ">=1.33.0-0" .Capabilities.KubeVersion.Version }}
        {{- include "portcullis.fields" (list $controller "resizePolicy") | nindent 8 }}
        {{- end }}
        securityContext: {{- toYaml $security.container | nindent 10 }}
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
