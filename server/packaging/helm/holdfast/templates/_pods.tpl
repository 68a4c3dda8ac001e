{{/* What all pods have. */}}
{{- define "holdfast.pod" -}}
automountServiceAccountToken: false
{{- /* A Service called etcd would set variables ETCD_*, which are settings for a member. */}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with concat .Values.image.pullSecrets ((.Values.global).imagePullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "map" . | ternary . (dict "name" .) | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{/* What all containers have. */}}
{{- define "holdfast.container" -}}
{{- $repository := .Values.image.repository -}}
{{- with (.Values.global).imageRegistry -}}
  {{- $repository = print (trimSuffix "/" .) "/" (regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" $repository "") -}}
{{- end -}}
{{- with .Values.image -}}
image: "{{ $repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}"
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
command: [/usr/local/bin/holdfast]
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* The flags of a member. None depends on the number of replicas, so scaling restarts no pod. */}}
{{- define "holdfast.flags" -}}
{{- $scheme := include "holdfast.scheme" . -}}
{{- $domain := include "holdfast.domain" . -}}
- --name=$(POD_NAME)
- --data-dir=/var/lib/etcd/data
- --listen-client-urls={{ $scheme }}://{{ .Values.listenAddress }}:2379
- --listen-peer-urls={{ $scheme }}://{{ .Values.listenAddress }}:2380
- --listen-metrics-urls=http://{{ .Values.listenAddress }}:2381
- --advertise-client-urls={{ $scheme }}://$(POD_NAME).{{ $domain }}:2379
- --initial-advertise-peer-urls={{ $scheme }}://$(POD_NAME).{{ $domain }}:2380
- --auto-replace
{{- if eq $scheme "https" }}
- --cert-file=/etc/holdfast/tls/tls.crt
- --key-file=/etc/holdfast/tls/tls.key
{{- if dig "clientAuth" true .Values.tls }}
- --trusted-ca-file=/etc/holdfast/tls/ca.crt
- --client-cert-auth
{{- end }}
- --peer-cert-file=/etc/holdfast/peer-tls/tls.crt
- --peer-key-file=/etc/holdfast/peer-tls/tls.key
- --peer-trusted-ca-file=/etc/holdfast/peer-tls/ca.crt
- --peer-client-cert-auth
{{- /* DNS has the address of a new pod late. The name in the certificate tells members from clients instead. */}}
- --peer-skip-client-san-verification
- --peer-cert-allowed-hostname={{ include "holdfast.name" . }}-0.{{ $domain }}
  {{- range (.Values.takeover).peerUrls }},{{ (urlParse .).hostname }}{{ end }}
{{- end }}
{{- if (.Values.takeover).peerUrls }}
- --await-takeover
{{- end }}
{{- with .Values.archive }}
{{- if .url }}
- {{ print "--archive-url=" .url | quote }}
- --archive-retention={{ .retention }}
{{- end }}
{{- if .publicKeys }}
- --archive-keys=/etc/holdfast/archive/archive.pub
{{- end }}
{{- end }}
{{- if .Values.console.enabled }}
- --enable-console
{{- end }}
{{- range .Values.extraArgs }}
- {{ quote . }}
{{- end }}
{{- end }}

{{- define "holdfast.env" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
{{- $number := (include "holdfast.state" . | fromJson).number }}
{{- range $variable, $key := dict "ETCD_INITIAL_CLUSTER_STATE" "STATE" "INSTALLING" "INSTALLING" }}
- name: {{ $variable }}
  valueFrom: {configMapKeyRef: {name: {{ include "holdfast.name" $ }}-founded, key: {{ $key }}_{{ $number }}, optional: true}}
{{- end }}
{{- /* An image without this setting would refuse a flag. */}}
- {name: ETCD_METRICS_KEY_NAMES, value: "{{ .Values.monitoring.keyNames | default false }}"}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* An operator creates the second ConfigMap, to continue from one volume. */}}
{{- define "holdfast.envFrom" -}}
- configMapRef: {name: {{ include "holdfast.name" . }}-members}
- configMapRef: {name: {{ include "holdfast.name" . }}-founding, optional: true}
{{- end }}

{{- define "holdfast.mounts" -}}
- {name: data, mountPath: /var/lib/etcd}
{{- /* `kubectl drain` refuses a pod with an emptyDir. */}}
- {name: data, mountPath: /tmp, subPath: tmp}
{{- if include "holdfast.tlsSecret" . }}
- {name: tls, mountPath: /etc/holdfast/tls, readOnly: true}
- {name: peer-tls, mountPath: /etc/holdfast/peer-tls, readOnly: true}
{{- end }}
{{- if .Values.archive.claim }}
- {name: archive, mountPath: /archive}
{{- end }}
{{- if .Values.archive.publicKeys }}
- {name: archive-keys, mountPath: /etc/holdfast/archive, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}
