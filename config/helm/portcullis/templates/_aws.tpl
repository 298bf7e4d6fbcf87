{{- /* Notes on the PROXY protocol for each Service that names an AWS load balancer. They are not errors, because the
       controller's flags and the AWS console can change what the annotations imply. */ -}}
{{- define "portcullis.awsNotes" -}}
{{- $prefix := "service.beta.kubernetes.io/aws-load-balancer-" -}}
{{- range $path, $file := dict "controller.service" "service.yaml" "controller.service.internal" "service-internal.yaml" -}}
{{- $service := include (print $.Template.BasePath "/" $file) $ | fromYaml -}}
{{- $spec := default dict $service.spec -}}

{{- $aws := dict -}}
{{- range $name, $value := ($service.metadata).annotations -}}
{{- if hasPrefix $prefix $name }}{{ $_ := set $aws (trimPrefix $prefix $name) (lower $value) }}{{ end -}}
{{- end -}}

{{- if and (eq (get $spec "type") "LoadBalancer") (or $aws (contains "aws" (get $spec "loadBalancerClass"))) -}}
{{- include "portcullis.awsServiceNotes" (dict "root" $ "path" $path "spec" $spec "aws" $aws) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The notes for one Service. .aws has its AWS annotations without their prefix. */ -}}
{{- define "portcullis.awsServiceNotes" -}}
{{- $isExpected := include "portcullis.isEnabled" (list .root "use-proxy-protocol") -}}
{{- $attribute := "proxy_protocol_v2.enabled=true" -}}
{{- $onAllPorts := or (eq (get .aws "proxy-protocol") "*") (contains $attribute (get .aws "target-group-attributes")) -}}
{{- $onAnyPort := or $onAllPorts (get .aws "proxy-protocol-per-target-group") (contains $attribute (values .aws | join ",")) -}}
{{- $trustsAnyPeer := not (include "portcullis.setting" (list .root "proxy-real-ip-cidr")) -}}
{{- /* ingress-nginx trusts any peer too, so its values get no note about that. */ -}}

{{- if and $onAllPorts (not $isExpected) }}
- {{ .path }}.annotations enable the PROXY protocol, but the gateway does not expect it: set use-proxy-protocol and proxy-real-ip-cidr in controller.config
{{- else if and $isExpected (not $onAnyPort) }}
- {{ .path }}.annotations do not enable the PROXY protocol, but use-proxy-protocol is set, so requests fail and clients can send their own PROXY header: enable it on both sides or on neither
{{- else if and $isExpected $trustsAnyPeer (not .root.Values.ingressNginxDefaults) }}
- {{ .path }} uses the PROXY protocol without proxy-real-ip-cidr, so any pod can claim any address: set it to the load balancer's subnets in controller.config
{{- end -}}

{{- if or $onAnyPort $isExpected }}{{ include "portcullis.awsHealthCheckNote" . }}{{ end -}}
{{- end -}}

{{- /* An NLB also sends the PROXY header in HTTP health checks. Neither kube-proxy nor the admin port accepts it. */ -}}
{{- define "portcullis.awsHealthCheckNote" -}}
{{- $hasIpTargets := or (eq (get .aws "nlb-target-type") "ip") (eq (get .aws "type") "nlb-ip") -}}
{{- $isLocal := eq (get .spec "externalTrafficPolicy") "Local" -}}
{{- $protocol := get .aws "healthcheck-protocol" -}}
{{- $port := get .aws "healthcheck-port" -}}
{{- $isKubeProxyPort := has $port (list "" (include "portcullis.text" .spec.healthCheckNodePort)) -}}
{{- $adminPort := (include "portcullis.listenPorts" .root | fromYaml).admin | toString -}}

{{- if and $isLocal (not $hasIpTargets) $isKubeProxyPort (ne $protocol "tcp") }}
- {{ .path }}.externalTrafficPolicy is Local, so an NLB with instance targets and the PROXY protocol fails all health checks: set it to Cluster, or use IP targets
{{- else if and (eq $port $adminPort) (hasPrefix "http" $protocol) }}
- {{ .path }}.annotations send health checks to the admin port, which does not accept an NLB's PROXY header: remove the aws-load-balancer-healthcheck annotations
{{- end -}}
{{- end -}}
