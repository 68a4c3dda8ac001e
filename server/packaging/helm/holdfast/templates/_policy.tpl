{{/* The operator's choice about the NetworkPolicy: `true`, `false`, or `default` without a choice. */}}
{{- define "holdfast.policy" -}}
{{ dig "enabled" "default" (.Values.networkPolicy | default dict) }}
{{- end }}

{{/*
Who reaches the peer port beside the members, as JSON. In a take-over these are the pods of etcd.

Only the name of a StatefulSet's pod tells which pod a URL means: POD.SERVICE, or POD.SERVICE.NAMESPACE.svc with or
without the cluster's domain. A wider guess would open the peer port to strangers.
*/}}
{{- define "holdfast.peers" -}}
{{- $listed := (.Values.networkPolicy).peers | default list -}}
{{- $peers := $listed -}}
{{- range empty $listed | ternary (.Values.takeover).peerUrls list -}}
  {{- $host := (urlParse .).hostname -}}
  {{- if not (regexMatch `^[^.]+-[0-9]+\.[^.]+(\.[^.]+\.svc(\..*)?)?$` $host) -}}
    {{- fail (print "takeover.peerUrls has " . ", which names no pod of a StatefulSet: list the pods or addresses of etcd in networkPolicy.peers") -}}
  {{- end -}}
  {{- $parts := append (splitList "." $host) $.Release.Namespace -}}
  {{- $pod := dict "matchLabels" (dict "statefulset.kubernetes.io/pod-name" (first $parts)) -}}
  {{- $namespace := dict "matchLabels" (dict "kubernetes.io/metadata.name" (index $parts 2)) -}}
  {{- $peers = append $peers (dict "podSelector" $pod "namespaceSelector" $namespace) -}}
{{- end -}}
{{ toJson $peers }}
{{- end }}
