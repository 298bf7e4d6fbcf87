{{- $name := printf "%s-controller" .Release.Name }}
{{- $labels := dict "app.kubernetes.io/name" "ingress-nginx" "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "controller" }}
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: { name: {{ .Values.class }}, labels: {{ toJson $labels }} }
spec: { controller: {{ .Values.controllerName }} }
---
apiVersion: v1
kind: ConfigMap
metadata: { name: {{ $name }}, labels: {{ toJson $labels }} }
data:
  {{- toYaml .Values.config | nindent 2 }}
{{- with .Values.headers }}
  add-headers: {{ $.Release.Namespace }}/{{ $.Release.Name }}-custom-add-headers
---
apiVersion: v1
kind: ConfigMap
metadata: { name: {{ $.Release.Name }}-custom-add-headers, labels: {{ toJson $labels }} }
data: {{ toJson . }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: {{ $name }}, labels: {{ toJson $labels }} }
spec:
  replicas: 1
  selector: { matchLabels: {{ toJson $labels }} }
  template:
    metadata: { labels: {{ merge (dict "network.example/role" "ingress") $labels | toJson }} }
    spec:
      containers:
      - name: controller
        image: registry.example/ingress-nginx/controller:v1.15.0
        args:
        - /nginx-ingress-controller
        - --publish-service=$(POD_NAMESPACE)/{{ $name }}
        - --election-id={{ .Release.Name }}-leader
        - --controller-class={{ .Values.controllerName }}
        - --ingress-class=nginx
        - --configmap=$(POD_NAMESPACE)/{{ $name }}
        ports:
        - { name: http, containerPort: 80 }
        - { name: {{ .Values.httpsPortName }}, containerPort: 443 }
        - { name: metrics, containerPort: 10254 }
---
apiVersion: v1
kind: Service
metadata: { name: {{ $name }}, labels: {{ toJson $labels }}, annotations: {{ toJson .Values.service.annotations }} }
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: {{ toJson .Values.service.sourceRanges }}
  externalTrafficPolicy: {{ .Values.service.trafficPolicy }}
  selector: {{ toJson $labels }}
  ports:
  - { name: http, port: 80, targetPort: http }
  - { name: https, port: 443, targetPort: {{ .Values.httpsPortName }} }
---
apiVersion: v1
kind: Service
metadata: { name: {{ $name }}-metrics, labels: {{ toJson $labels }} }
spec:
  selector: {{ toJson $labels }}
  ports: [{ name: metrics, port: 10254, targetPort: metrics }]
