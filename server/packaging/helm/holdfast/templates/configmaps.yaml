{{- /* A member reads these settings only if it has no data. With them it never founds a cluster. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" . "suffix" "-members") | nindent 2 }}
data:
  ETCD_INITIAL_CLUSTER: {{ include "holdfast.initialCluster" . }}
  ETCD_INITIAL_CLUSTER_STATE: existing
  INSTALLING: "false"

{{- /*
The permission to found or restore a cluster. It is a hook, because an object of the first revision would stay until
the first upgrade, and would return with a rollback.
*/}}
{{- if ne .Values.templateOnly "installed" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" . "suffix" "-founding") | nindent 2 }}
  {{- if not .Values.templateOnly }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation
  {{- end }}
data:
  {{- /* All founders have the same list, even if an upgrade follows a failed installation. */}}
  ETCD_INITIAL_CLUSTER: {{ include "holdfast.initialCluster" . }}
  ETCD_INITIAL_CLUSTER_STATE: {{ if .Values.restore.from }}existing{{ else }}new{{ end }}
  INSTALLING: "true"
{{- end }}

{{- /*
Ends that permission after a Job has seen the cluster. Helm deletes the ConfigMap above to create this one, and then
deletes this one. So no pod needs access to Kubernetes.
*/}}
{{- if not .Values.templateOnly }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (dict "root" . "suffix" "-founding") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,pre-upgrade,pre-rollback,post-delete
    helm.sh/hook-weight: "1"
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
