{{- if ne (include "holdfast.policy" .) "false" }}
{{- $lists := .Values.networkPolicy | default dict }}
{{- $members := dict "podSelector" (dict "matchLabels" (include "holdfast.selector" . | fromYaml)) }}
{{- $release := dict "podSelector" (dict "matchLabels" (include "holdfast.instance" . | fromYaml)) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector: {{ toJson $members.podSelector }}
  policyTypes: [Ingress]
  {{- /* Each list names pods of the release, because an empty list would admit everybody. */}}
  ingress:
    - ports: [{port: 2379}]
      from: {{ prepend (dig "clients" (list (dict "podSelector" dict)) $lists) $release | toJson }}
    - ports: [{port: 2380}]
      from: {{ prepend (include "holdfast.peers" . | fromJsonArray) $members | toJson }}
    - ports: [{port: 2381}]
      from: {{ prepend (dig "metrics" (list (dict "namespaceSelector" dict)) $lists) $members | toJson }}
{{- end }}
