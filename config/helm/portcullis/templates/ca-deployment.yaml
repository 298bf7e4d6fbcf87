{{- if eq (include "portcullis.caMode" .) "Deployment" }}
{{- $ca := .Values.ca }}
{{- $name := printf "%s-ca" (include "portcullis.fullname" .) }}
{{- $selector := include "portcullis.caSelectorLabels" . | fromYaml }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $ca.namespace }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $ca.namespace }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
spec:
  replicas: {{ $ca.replicaCount }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  template:
    metadata:
      labels:
        {{- include "portcullis.caSelectorLabels" . | nindent 8 }}
        # A proxy of the mesh would need a certificate before the CA can start.
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      serviceAccountName: {{ $name }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- include "portcullis.fields" (list $ca "nodeSelector" "tolerations" "affinity") | nindent 6 }}
      topologySpreadConstraints: {{- include "portcullis.spread" (dict "kind" "Deployment" "selector" $selector) | nindent 6 }}
      securityContext: {{- include "portcullis.podSecurityContext" . | nindent 8 }}
      containers:
      - name: ca
        image: {{ include "portcullis.image" . }}
        imagePullPolicy: {{ .Values.controller.image.pullPolicy }}
        args:
        - ca
        - serve
        - --source=kubernetes
        - --grpc-port=8060
        - --monitoring-port=15014
        - --grpc-host-identities={{ include "portcullis.caHostIdentities" . }}
        - --storage-namespace={{ .Values.ca.namespace }}
        - --trust-domain={{ .Values.mesh.trustDomain }}
        - --enable-namespaces-by-default={{ .Values.ca.enableNamespacesByDefault }}
        {{- with .Values.ca.replaceRoot }}
        - {{ printf "--replace-root=%s" . | quote }}
        {{- end }}
        {{- with .Values.ca.customDnsNames }}
        - --custom-dns-names={{ join "," . }}
        {{- end }}
        {{- with .Values.ca.trustedNodeAccounts }}
        - --trusted-node-accounts={{ join "," . }}
        {{- end }}
        {{- if include "portcullis.servesZtunnel" . }}
        - --xds
        - --cluster-domain={{ $ca.clusterDomain }}
        - --mesh-root-namespace={{ .Values.mesh.rootNamespace }}
        - --waypoint-service={{ include "portcullis.namespace" . }}/{{ include "portcullis.fullname" . }}-mesh
        - --waypoint-controller={{ include "portcullis.waypointController" . }}
        {{- with include "portcullis.gatewayAccounts" . }}
        - --gateway-accounts={{ . }}
        {{- end }}
        {{- end }}
        {{- with $ca.listenedNamespaces }}
        - --listened-namespaces={{ join "," . }}
        {{- end }}
        {{- with include "portcullis.caSignerName" . }}
        - --pod-certificate-signer={{ . }}
        {{- end }}
        {{- if ($ca.bundleEndpoint).enabled }}
        - --bundle-port=8061
        {{- end }}
        {{- include "portcullis.extraArgs" $ca.extraArgs | trim | nindent 8 }}
        env:
        - name: POD_NAME
          valueFrom: { fieldRef: { fieldPath: metadata.name } }
        ports:
        - { name: ca, containerPort: 8060 }
        {{- if ($ca.bundleEndpoint).enabled }}
        - { name: ca-bundle, containerPort: 8061 }
        {{- end }}
        - { name: admin, containerPort: 15014 }
        readinessProbe:
          httpGet: { path: /readyz, port: admin }
          periodSeconds: 5
        lifecycle:
          preStop:
            # Keeps serving until all nodes have removed the pod from the Services.
            sleep: { seconds: 10 }
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: { drop: [ALL] }
        resources: {{- toYaml (default (dict "requests" (dict "cpu" "10m" "memory" "64Mi")) $ca.resources) | nindent 10 }}
{{- $metadata := dict "name" $name "namespace" $ca.namespace "labels" (include "portcullis.caLabels" . | fromYaml) }}
{{- include "portcullis.disruptionBudget" (dict "metadata" $metadata "values" (dict "maxUnavailable" 1) "replicas" $ca.replicaCount "selector" $selector) }}
{{- if .Values.controller.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ $ca.namespace }}
  labels: {{- include "portcullis.caLabels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "portcullis.caSelectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
  - ports:
    - { protocol: TCP, port: ca }
    {{- if ($ca.bundleEndpoint).enabled }}
    - { protocol: TCP, port: ca-bundle }
    {{- end }}
  {{- with .Values.controller.networkPolicy.adminFrom }}
  - from: {{- toYaml . | nindent 4 }}
    ports:
    - { protocol: TCP, port: admin }
  {{- end }}
{{- end }}
{{- end }}
