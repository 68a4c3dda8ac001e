{{- with .Values.monitoring }}
{{- if .podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "holdfast.metadata" (dict "root" $ "labels" .podMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "holdfast.selector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        {{- /* etcd's own rules select the jobs with etcd in their names. */}}
        - {action: replace, targetLabel: job, replacement: {{ $.Release.Namespace }}/{{ include "holdfast.name" $ }}-etcd}
        {{- /* The default is the pod's address, which changes with each restart. */}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name, __meta_kubernetes_namespace], separator: "."}
{{- end }}
{{- if .rules.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "holdfast.metadata" (dict "root" $ "labels" .rules.labels) | nindent 2 }}
spec:
  {{- $.Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" $ "suffix" "-dashboard" "labels" .dashboard.labels) | nindent 2 }}
data:
  holdfast.json: {{ $.Files.Get "files/dashboard.json" | toJson }}
{{- end }}
{{- end }}
