{{- /* The mode of the CA, or nothing. After `helm upgrade --reuse-values`, `ca` and `mesh` can be missing. */ -}}
{{- define "portcullis.caMode" -}}
{{- if or (.Values.ca).enabled (include "portcullis.servesZtunnel" .) }}{{ .Values.ca.mode }}{{ end -}}
{{- end -}}

{{- /* ztunnel gets its configuration from the CA. The gateway's mesh ports make it the waypoint, and the writer of the
policies' status. So this value turns both on. */ -}}
{{- define "portcullis.servesZtunnel" -}}
{{- if ((.Values.mesh).ztunnel).enabled }}true{{ end -}}
{{- end -}}

{{- /* An invalid policy could close the whole mesh, so ztunnel needs the webhook even if Ingresses do not use it. */ -}}
{{- define "portcullis.hasWebhook" -}}
{{- if or (.Values.controller.admissionWebhooks).enabled (include "portcullis.servesZtunnel" .) }}true{{ end -}}
{{- end -}}

{{- define "portcullis.hasMesh" -}}
{{- if or (.Values.mesh).enabled (include "portcullis.servesZtunnel" .) }}true{{ end -}}
{{- end -}}

{{- /* The name under which the CA signs pod certificates, or nothing. */ -}}
{{- define "portcullis.caSignerName" -}}
{{- if and (include "portcullis.caMode" .) ((.Values.ca).podCertificates).enabled -}}
{{- default "portcullis.dev/workload" .Values.ca.podCertificates.signerName -}}
{{- end -}}
{{- end -}}

{{- define "portcullis.caSelectorLabels" -}}
app.kubernetes.io/name: {{ include "portcullis.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: ca
{{- end -}}

{{- define "portcullis.caLabels" -}}
{{ include "portcullis.commonLabels" . }}
app.kubernetes.io/component: ca
{{- end -}}

{{- /* Fails if an upgrade leaves the root behind. The Role .role shows where the CA of this release has been. */ -}}
{{- define "portcullis.keepRoot" -}}
{{- $release := .root.Release -}}
{{- $new := .root.Values.ca.namespace -}}
{{- if and $release.IsUpgrade (not (lookup "rbac.authorization.k8s.io/v1" "Role" $new .role)) -}}
{{- range (lookup "rbac.authorization.k8s.io/v1" "Role" "" "").items -}}
{{- $old := .metadata.namespace -}}
{{- if and (eq .metadata.name $.role) (eq (dig "annotations" "meta.helm.sh/release-namespace" "" .metadata) $release.Namespace) -}}
{{- range list "cacerts" "istio-ca-secret" -}}
{{- if and (lookup "v1" "Secret" $old .) (not (lookup "v1" "Secret" $new .)) -}}
{{- fail (printf "ca.namespace would move the CA from %s to %s, where it would create another root: copy the Secret %s there first, or delete it for a new root" $old $new .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Agents of Istio 1.3 verify `istio-citadel`, later ones the name that they connect to. */ -}}
{{- define "portcullis.caHostIdentities" -}}
{{- $names := list "localhost" -}}
{{- range concat (list "istio-ca" "istio-citadel" "istiod") .Values.ca.services | uniq -}}
{{- $host := printf "%s.%s.svc" . $.Values.ca.namespace -}}
{{- $names = concat $names (list . $host (printf "%s.%s" $host $.Values.ca.clusterDomain)) -}}
{{- end -}}
{{- join "," $names -}}
{{- end -}}

{{- /*
The folder with the pod certificate of the gateway, or nothing. A pod does not start before its certificate is signed,
so pods that contain the signer cannot have one.
*/ -}}
{{- define "portcullis.meshIdentityPath" -}}
{{- if and (include "portcullis.hasMesh" .) ((.Values.ca).podCertificates).enabled }}
{{- if and (not .Values.mesh.certificate) (ne (include "portcullis.caMode" .) "Gateway") }}/var/run/portcullis/mesh{{ end }}
{{- end -}}
{{- end -}}

{{- define "portcullis.meshIdentityVolume" -}}
{{- $signer := quote .Values.ca.podCertificates.signerName -}}
- name: mesh-identity
  projected:
    sources:
    - podCertificate: { signerName: {{ $signer }}, keyType: ECDSAP256, credentialBundlePath: credentialbundle.pem }
    - clusterTrustBundle: { signerName: {{ $signer }}, labelSelector: {}, path: root-cert.pem }
    - configMap: { name: istio-ca-crl, optional: true }
{{- end -}}

{{- /* Settings of the gateway for the CA and the mesh. */ -}}
{{- define "portcullis.meshSettings" -}}
{{- if eq (include "portcullis.caMode" .) "Gateway" }}
ca: true
ca-bind-address: "::"
ca-host-identities: {{ include "portcullis.caHostIdentities" . }}
ca-storage-namespace: {{ quote .Values.ca.namespace }}
ca-trust-domain: {{ quote .Values.mesh.trustDomain }}
ca-enable-namespaces-by-default: {{ .Values.ca.enableNamespacesByDefault }}
{{- with .Values.ca.replaceRoot }}
ca-replace-root: {{ quote . }}
{{- end }}
ca-custom-dns-names: {{ join "," .Values.ca.customDnsNames | quote }}
ca-trusted-node-accounts: {{ join "," .Values.ca.trustedNodeAccounts | quote }}
ca-pod-certificate-signer: {{ include "portcullis.caSignerName" . | quote }}
{{- if (.Values.ca.bundleEndpoint).enabled }}
ca-bundle-port: 8061
{{- end }}
{{- end }}
{{- if include "portcullis.hasMesh" . }}
{{- $issued := printf "%s/istio.%s" (include "portcullis.namespace" .) (include "portcullis.serviceAccountName" .) }}
{{- $volume := include "portcullis.meshIdentityPath" . }}
mesh-port: 15443
hbone-port: 15008
hbone-certificate: {{ coalesce .Values.mesh.certificate $volume $issued | quote }}
{{- if (.Values.mesh.edgeIdentity).enabled }}
{{- $edge := printf "%s/istio.%s-edge" (include "portcullis.namespace" .) (include "portcullis.fullname" .) }}
mesh-edge-certificate: {{ default $edge .Values.mesh.edgeIdentity.certificate | quote }}
{{- end }}
waypoint-service: {{ include "portcullis.namespace" . }}/{{ include "portcullis.fullname" . }}-mesh
mesh-trust-bundle: {{ default (printf "%s/istio-ca-root-cert" (include "portcullis.namespace" .)) $volume }}
mesh-trust-domain: {{ quote .Values.mesh.trustDomain }}
mesh-root-namespace: {{ quote .Values.mesh.rootNamespace }}
{{- if include "portcullis.servesZtunnel" . }}
xds-report: {{ .Values.ca.namespace }}/portcullis-xds
{{- end }}
{{- end }}
{{- end -}}

{{- /* The accounts whose Secrets, NAMESPACE/istio.ACCOUNT, hold the identities of the gateway. */ -}}
{{- define "portcullis.gatewayAccounts" -}}
{{- $accounts := list -}}
{{- range pick (include "portcullis.meshSettings" . | fromYaml) "hbone-certificate" "mesh-edge-certificate" -}}
{{- if regexMatch `^[^/]+/istio\.[^/]+$` . }}{{ $accounts = append $accounts (replace "/istio." "/" .) }}{{ end -}}
{{- end -}}
{{- join "," $accounts -}}
{{- end -}}

{{- /* Environment variables, so that a change restarts the pods: most of these settings require a restart. */ -}}
{{- define "portcullis.meshEnv" -}}
{{- range $key, $value := include "portcullis.meshSettings" . | fromYaml }}
{{- if toString $value }}
- { name: PORTCULLIS_{{ upper $key | replace "-" "_" }}, value: {{ quote $value }} }
{{- end }}
{{- end }}
{{- end -}}

{{- /* Ports of the gateway for the CA and the mesh, by name. */ -}}
{{- define "portcullis.meshPorts" -}}
{{- if eq (include "portcullis.caMode" .) "Gateway" }}
ca: 8060
{{- if (.Values.ca.bundleEndpoint).enabled }}
ca-bundle: 8061
{{- end }}
{{- end }}
{{- if include "portcullis.hasMesh" . }}
mesh: 15443
hbone: 15008
{{- end }}
{{- end -}}
