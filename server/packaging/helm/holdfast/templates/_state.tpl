{{/*
How far the installation has come, as JSON.

Pods may found a cluster until a hook has seen one. The hook then writes the ConfigMap NAME-founded, which overrides that
permission. An ordinary object could not do that: Argo CD renders each sync as an installation, and a rollback brings the
first revision back.

`helm uninstall` leaves the ConfigMap. So each installation has a number, and reads only the entries with its number.
*/}}
{{- define "holdfast.state" -}}
{{- $found := dict -}}
{{- range list "members" "founded" "founding" -}}
  {{- $_ := set $found . (lookup "v1" "ConfigMap" $.Release.Namespace (print (include "holdfast.name" $) "-" .) | dig "data" dict) -}}
{{- end -}}
{{- $isNew := not (or $found.members (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "holdfast.name" .))) -}}
{{- $last := int $found.founded.INSTALLATION -}}
{{- $number := int $found.members.INSTALLATION | default (add $last (ternary 1 0 $isNew)) | int -}}
{{- $wasInstalling := has "true" (list $found.members.INSTALLING $found.founding.INSTALLING) -}}
{{- $isFounded := or (not (or $isNew $wasInstalling)) (hasKey $found.founded (print "STATE_" $number)) -}}
{{- if or .Values.templateOnly (include "holdfast.isTrial" .) -}}
  {{- $isFounded = eq .Values.templateOnly "installed" -}}
{{- end -}}
{{- $isFounded = or $isFounded (not (empty (.Values.takeover).peerUrls)) -}}
{{- merge (dict "number" (toString $number) "isNew" $isNew "isFounded" $isFounded) $found | toJson -}}
{{- end }}

{{/* Empty if the members have volumes. `--reuse-values` may lack the value. */}}
{{- define "holdfast.isTrial" -}}
{{ if not (dig "persistent" true .Values.storage) }}true{{ end }}
{{- end }}

{{/* The values that cannot change. */}}
{{- define "holdfast.fixedValues" -}}
scheme={{ include "holdfast.scheme" . }} clusterDomain={{ .Values.clusterDomain }}
{{- if include "holdfast.isTrial" . }} storage.persistent=false
{{- else }} storage.size={{ .Values.storage.size }} storage.className={{ .Values.storage.className }}
{{- end }}
{{- end }}

{{/* Differs between revisions. `helm template` always renders revision 1. */}}
{{- define "holdfast.rendering" -}}
{{ list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 8 }}
{{- end }}

{{/* The bytes of a size such as 8Gi. The API server stores 1.5Gi as 1536Mi. */}}
{{- define "holdfast.bytes" -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{ mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[A-Za-z]*$" .)) | int64 }}
{{- end }}
