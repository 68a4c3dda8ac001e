{{- /* Refuses values that the schema cannot refuse with a clear message. Renders nothing. */ -}}
{{- $name := include "holdfast.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,46}[a-z0-9])?$" $name) }}
  {{- fail (print "the name " $name " must begin with a letter, and have at most 48 letters, digits and dashes: set fullnameOverride") }}
{{- end }}
{{- if and .Values.tls.secret .Values.tls.certManager.issuerRef }}
  {{- fail "set only one of tls.secret and tls.certManager.issuerRef" }}
{{- end }}
{{- if and .Values.tls.peerSecret (not (include "holdfast.tlsSecret" .)) }}
  {{- fail "tls.peerSecret needs tls.secret or tls.certManager.issuerRef" }}
{{- end }}
{{- if and .Values.archive.publicKeys (not .Values.archive.url) }}
  {{- fail "archive.publicKeys needs archive.url" }}
{{- end }}
{{- range list .Values.archive.url .Values.restore.from }}
  {{- if and (hasPrefix "/" .) (not $.Values.archive.claim) }}
    {{- fail (print "the folder " . " needs archive.claim") }}
  {{- end }}
{{- end }}
{{- with .Values.restore }}
  {{- if and .from (eq (trimSuffix "/" .from) (trimSuffix "/" $.Values.archive.url)) }}
{{- fail "archive.url must differ from restore.from, because the restored cluster has a new id" }}
{{- end }}
{{- if and .toRevision .toTime }}
    {{- fail "set only one of restore.toRevision and restore.toTime" }}
  {{- end }}
  {{- if and (or .toRevision .toTime .timeline .keySecret .credentialsSecret) (not .from) }}
    {{- fail "the values below restore need restore.from" }}
  {{- end }}
{{- end }}

{{- $flags := .Values.extraArgs | default list }}
{{- range .Values.extraEnv }}
  {{- $flags = append $flags (.name | replace "ETCD_" "--" | replace "_" "-" | lower) }}
{{- end }}
{{- range $flags }}
  {{- $flag := splitList "=" . | first }}
  {{- if regexMatch "^--(name|(data|wal)-dir|config-file|initial-(cluster|advertise).*|discovery.*|force-new-cluster|experimental-auto-replace)$" $flag }}
    {{- fail (print "extraArgs and extraEnv must not set " $flag ": the chart decides how a member finds its cluster") }}
  {{- end }}
{{- end }}

{{- with lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members") }}
  {{- $first := splitList "," .data.ETCD_INITIAL_CLUSTER | first }}
  {{- if not (hasPrefix $first (include "holdfast.initialCluster" $)) }}
    {{- fail (print "TLS and clusterDomain cannot change, because the cluster has stored the URL " $first ": restore into a new release") }}
  {{- end }}
{{- end }}
{{- if and .Release.IsInstall .Values.restore.from }}
  {{- range until 9 }}
    {{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print "data-" $name "-" .) }}
      {{- fail (print "a restore needs new volumes, but the claim " .metadata.name " exists: delete it, or choose another release name") }}
    {{- end }}
  {{- end }}
{{- end }}
