{{- /* A gateway serves all classes with its controller name, so each release needs its own. The field is immutable, so
a class that exists keeps its value. Otherwise the class .usualClass gets .usual, and others get their name appended. */ -}}
{{- define "portcullis.controllerName" -}}
{{- if .stated -}}
{{- .stated -}}
{{- else if not .isCreated -}}
{{- .usual -}}
{{- else -}}
{{- $existing := dict -}}
{{- if .root.Capabilities.APIVersions.Has (printf "%s/%s" .api .kind) -}}
{{- $existing = lookup .api .kind "" .class -}}
{{- end -}}
{{- $new := ternary .usual (printf "%s-%s" .usual .class) (eq .class .usualClass) -}}
{{- dig "spec" .field $new $existing -}}
{{- end -}}
{{- end -}}

{{- define "portcullis.ingressController" -}}
{{- $class := .Values.controller.ingressClassResource -}}
{{- include "portcullis.controllerName" (dict
  "root" . "api" "networking.k8s.io/v1" "kind" "IngressClass" "field" "controller"
  "class" $class.name "isCreated" $class.enabled "stated" $class.controllerValue
  "usualClass" "portcullis" "usual" "portcullis.dev/ingress-controller") -}}
{{- end -}}

{{- /* .setting names the controller; the other fields are those of portcullis.controllerName. */ -}}
{{- define "portcullis.gatewayClassController" -}}
{{- $stated := include "portcullis.setting" (list .root .setting) -}}
{{- include "portcullis.controllerName" (merge (dict
  "api" "gateway.networking.k8s.io/v1" "kind" "GatewayClass" "field" "controllerName"
  "stated" $stated "usual" (printf "portcullis.dev/%s" .setting)) .) -}}
{{- end -}}

{{- define "portcullis.gatewayController" -}}
{{- $class := default dict .Values.controller.gatewayClassResource -}}
{{- include "portcullis.gatewayClassController" (dict "root" . "setting" "gateway-controller"
  "class" $class.name "isCreated" (and $class.enabled (not (include "portcullis.hasOnlyRoles" .))) "usualClass" "portcullis") -}}
{{- end -}}

{{- define "portcullis.waypointController" -}}
{{- include "portcullis.gatewayClassController" (dict "root" . "setting" "waypoint-controller"
  "class" (printf "%s-waypoint" (include "portcullis.fullname" .)) "isCreated" (not (not (include "portcullis.hasMesh" .)))
  "usualClass" "portcullis-waypoint") -}}
{{- end -}}

{{- /* The classes of other releases that this one serves too, because they have one of its controller names. */ -}}
{{- define "portcullis.sharedClasses" -}}
{{- $own := list (include "portcullis.ingressController" .) (include "portcullis.gatewayController" .) }}
{{- if include "portcullis.hasMesh" . }}{{ $own = append $own (include "portcullis.waypointController" .) }}{{ end }}
{{- $release := printf "%s/%s" .Release.Namespace .Release.Name }}
{{- /* An installation that creates no RBAC rules may lack the permission to list classes. */}}
{{- range $kind, $api := dict "IngressClass" "networking.k8s.io/v1" "GatewayClass" "gateway.networking.k8s.io/v1" }}
{{- if and $.Values.rbac.create (not $.Values.rbac.scope) ($.Capabilities.APIVersions.Has (printf "%s/%s" $api $kind)) }}
{{- range (lookup $api $kind "" "").items }}
{{- $helm := default dict .metadata.annotations }}
{{- $owner := printf "%s/%s" (get $helm "meta.helm.sh/release-namespace") (get $helm "meta.helm.sh/release-name") }}
{{- $controller := .spec.controller | default .spec.controllerName }}
{{- /* After a migration, the release is meant to serve the class that another chart has created. */}}
{{- $isOfOtherChart := not (hasPrefix "portcullis-" (dig "labels" "helm.sh/chart" "" .metadata)) }}
{{- $isTakenOver := and (eq $kind "IngressClass") $isOfOtherChart (not $.Values.controller.ingressClassResource.enabled) }}
{{- if and (has $controller $own) (not (has $owner (list "/" $release))) (not $isTakenOver) }}
- {{ $kind }} {{ .metadata.name }} of the release {{ $owner }} has the controller {{ $controller }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}
