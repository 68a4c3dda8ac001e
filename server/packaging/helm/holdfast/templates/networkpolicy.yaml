{{- with .Values.networkPolicy }}
{{- if .enabled }}
{{- $members := dict "podSelector" (dict "matchLabels" (include "holdfast.selector" $ | fromYaml)) }}
{{- $release := dict "podSelector" (dict "matchLabels" (include "holdfast.instance" $ | fromYaml)) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (dict "root" $) | nindent 2 }}
spec:
  podSelector: {{ toJson $members.podSelector }}
  policyTypes: [Ingress]
  {{- /* Each list names pods of the release, because an empty list would admit everybody. */}}
  ingress:
    - ports: [{port: 2379}]
      from: {{ prepend (dig "clients" (list (dict "podSelector" dict)) .) $release | toJson }}
    - ports: [{port: 2380}]
      from: {{ prepend (.peers | default list) $members | toJson }}
    - ports: [{port: 2381}]
      from: {{ prepend (dig "metrics" (list (dict "namespaceSelector" dict)) .) $members | toJson }}
{{- end }}
{{- end }}
