{{- $state := include "holdfast.state" . | fromJson -}}
{{- $restores := or .Values.restore.from .Values.restore.snapshot .Values.restore.upload -}}
{{- /* A member reads these settings only if it has no data. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" . "suffix" "-members") | nindent 2 }}
data:
  ETCD_INITIAL_CLUSTER: {{ include "holdfast.initialCluster" . }}
    {{- range $at, $url := (.Values.takeover).peerUrls }},etcd.{{ $at }}={{ $url }}{{ end }}
  ETCD_INITIAL_CLUSTER_STATE: {{ if or $state.isFounded $restores }}existing{{ else }}new{{ end }}
  INSTALLING: "{{ not $state.isFounded }}"
  INSTALLATION: "{{ $state.number }}"
  FIXED_VALUES: {{ include "holdfast.fixedValues" . | quote }}
  NETWORK_POLICY: "{{ include "holdfast.policy" . }}"
  RENDERING: "{{ include "holdfast.rendering" . }}"

{{- if not (or .Values.templateOnly (include "holdfast.isTrial" .)) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" . "suffix" "-founded") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  INSTALLATION: "{{ $state.number }}"
  STATE_{{ $state.number }}: existing
  INSTALLING_{{ $state.number }}: "false"
  {{- /* The next installation may find the volumes of these members. */}}
  ETCD_INITIAL_CLUSTER: {{ include "holdfast.initialCluster" . }}
  TAKEOVER: {{ toJson (.Values.takeover).peerUrls | quote }}

{{- /* Helm deletes a forgotten ConfigMap of this name to create this one, and then deletes this one. */}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" . "suffix" "-founding") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- with .Values.archive.publicKeys }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" $ "suffix" "-archive-keys") | nindent 2 }}
data:
  archive.pub: {{ join "\n" . | quote }}
{{- end }}
