{{- /* Fails for an entry of certificate-folders that the gateway would ignore. */ -}}
{{- define "portcullis.checkCertificateFolders" -}}
{{- $setting := include "portcullis.setting" (list . "certificate-folders") -}}
{{- $folders := list -}}
{{- range $entry := regexFindAll `[^,\s][^,\n]*` $setting -1 -}}
{{- /* Kubernetes expands $(VARIABLE) later. */ -}}
{{- if not (contains "$(" $entry) -}}
{{- if not (regexMatch `^/[^=]*=\s*(\*|[a-z0-9-]+(\s*\+\s*[a-z0-9-]+)*)\s*$` $entry) -}}
{{- fail (printf "certificate-folders has the entry %q: write an absolute folder with its namespaces, such as /certs=shop+blog or /certs=*" $entry) -}}
{{- end -}}

{{- $folder := splitList "=" $entry | first | trim | clean | printf "%s/" -}}
{{- range $folders -}}
{{- if or (hasPrefix . $folder) (hasPrefix $folder .) -}}
{{- fail (printf "certificate-folders has both %s and %s: name each folder once, and none within another" . $folder) -}}
{{- end -}}
{{- end -}}
{{- $folders = append $folders $folder -}}
{{- end -}}
{{- end -}}
{{- end -}}
