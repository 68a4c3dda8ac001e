{{/* Names, labels and URLs. */}}

{{- define "holdfast.name" -}}
{{- .Values.fullnameOverride | default (contains "holdfast" .Release.Name | ternary .Release.Name (print .Release.Name "-holdfast")) -}}
{{- end }}

{{/* The domain of the pods' names. */}}
{{- define "holdfast.domain" -}}
{{ include "holdfast.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Empty without TLS. */}}
{{- define "holdfast.tlsSecret" -}}
{{ if .Values.tls.certManager.issuerRef }}{{ include "holdfast.name" . }}-tls{{ else }}{{ .Values.tls.secret }}{{ end }}
{{- end }}

{{- define "holdfast.scheme" -}}
http{{ if include "holdfast.tlsSecret" . }}s{{ end }}
{{- end }}

{{/* The URLs of all members at `port`, with commas. With `named`, each has the form name=url. */}}
{{- define "holdfast.urls" -}}
{{- range $at := until (int .root.Values.replicas) -}}
{{- $pod := print (include "holdfast.name" $.root) "-" $at -}}
{{- if $at }},{{ end }}{{ if $.named }}{{ $pod }}={{ end -}}
{{ include "holdfast.scheme" $.root }}://{{ $pod }}.{{ include "holdfast.domain" $.root }}:{{ $.port }}
{{- end -}}
{{- end }}

{{- define "holdfast.initialCluster" -}}
{{ include "holdfast.urls" (dict "root" . "port" 2380 "named" true) }}
{{- end }}

{{- define "holdfast.instance" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ include "holdfast.name" . | quote }}
{{- end }}

{{/* Selects the members, and not the pods of the Jobs. */}}
{{- define "holdfast.selector" -}}
{{ include "holdfast.instance" . }}
app.kubernetes.io/component: member
{{- end }}

{{/* The metadata of the object whose name ends with `suffix`. `labels` has further labels. */}}
{{- define "holdfast.metadata" -}}
name: {{ print (include "holdfast.name" .root) (.suffix | default "") | quote }}
namespace: {{ .root.Release.Namespace | quote }}
{{- $own := dict "app.kubernetes.io/version" .root.Chart.AppVersion "app.kubernetes.io/managed-by" .root.Release.Service }}
labels: {{ include "holdfast.labels" (list .root $own .labels) }}
{{- end }}

{{/* Takes the root and further labels. Earlier labels win, so no value can change a selector. */}}
{{- define "holdfast.labels" -}}
{{- $labels := include "holdfast.instance" (first .) | fromYaml -}}
{{- range append (rest .) (first .).Values.commonLabels -}}
  {{- $_ := merge $labels (. | default dict) -}}
{{- end -}}
{{ toJson $labels }}
{{- end }}
