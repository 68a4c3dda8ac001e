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
  {{- $flag := splitList "=" . | first | replace "--experimental-" "--" }}
  {{- if regexMatch "^--(name|(data|wal)-dir|config-file|initial-(cluster|advertise).*|discovery.*|force-new-cluster|auto-replace|await-takeover)$" $flag }}
    {{- fail (print "extraArgs and extraEnv must not set " $flag ": the chart decides how a member finds its cluster") }}
  {{- else if eq $flag "--metrics-key-names" }}
    {{- fail "set monitoring.keyNames instead of --metrics-key-names" }}
  {{- end }}
{{- end }}

{{- $state := include "holdfast.state" . | fromJson }}
{{- $isTrial := include "holdfast.isTrial" . }}
{{- $takeover := (.Values.takeover).peerUrls }}
{{- $sources := compact (list .Values.restore.from .Values.restore.snapshot .Values.restore.upload $takeover) }}
{{- if gt (len $sources) 1 }}
  {{- fail "set only one of restore.from, restore.snapshot, restore.upload and takeover.peerUrls" }}
{{- end }}
{{- if and .Values.restore.bumpRevision (or $takeover (not $sources)) }}
  {{- fail "restore.bumpRevision needs restore.from, restore.snapshot or restore.upload" }}
{{- end }}
{{- if and $isTrial (or $takeover (eq (int .Values.replicas) 2)) }}
  {{- fail "a take-over and a cluster of two need storage.persistent, because they cannot replace an empty member" }}
{{- end }}
{{- range $takeover }}
  {{- if ne (urlParse .).scheme (include "holdfast.scheme" $) }}
    {{- fail (print "takeover.peerUrls has " . ": set tls exactly if the etcds use TLS among each other") }}
  {{- else if and $state.members (not (contains ",etcd.0=" $state.members.ETCD_INITIAL_CLUSTER)) }}
    {{- fail "this release has a cluster of its own: install a new release for the take-over" }}
  {{- end }}
{{- end }}

{{- /* The rest needs a look at the cluster. Under Argo CD, the hook `prepare` compares the values instead. */}}
{{- if and (eq (include "holdfast.policy" .) "default") (not $state.isNew) (not (has $state.members.NETWORK_POLICY (list "default" "true"))) }}
  {{- fail "this upgrade would add a NetworkPolicy, which shuts out all clients beyond this namespace: list them in networkPolicy.clients and set networkPolicy.enabled=true, or set networkPolicy.enabled=false to stay open to all pods" }}
{{- end }}
{{- $claim := "" }}
{{- range until (ternary 9 0 (and $state.isNew (not $isTrial))) }}
  {{- $claim = lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print "data-" $name "-" .) | dig "metadata" "name" $claim }}
{{- end }}
{{- /* Somebody may have uninstalled the chart in the middle of this take-over. */}}
{{- $continues := and $takeover (eq (toJson $takeover) (toString $state.founded.TAKEOVER)) }}
{{- if and $claim $sources (not $continues) }}
  {{- fail (print (empty $takeover | ternary "a restore" "a take-over") " needs new volumes, but the claim " $claim " exists: delete it, or choose another release name") }}
{{- end }}
{{- with $state.members | default (and $claim $state.founded) }}
  {{- $stored := splitList "," .ETCD_INITIAL_CLUSTER }}
  {{- $remedy := empty $claim | ternary "restore into a new release" (print "keep the former values, or delete the claims such as " $claim) }}
  {{- if not (hasPrefix (first $stored) (include "holdfast.initialCluster" $)) }}
    {{- fail (print "TLS and clusterDomain cannot change, because the cluster has stored the URL " (first $stored) ": " $remedy) }}
  {{- else if and $claim (lt (int $.Values.replicas) (len $stored)) }}
    {{- fail (print "the kept volumes belong to " (len $stored) " replicas: " $remedy) }}
  {{- end }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- if ne (empty .spec.volumeClaimTemplates) (not (empty $isTrial)) }}
    {{- fail "storage.persistent cannot change: restore into a new release" }}
  {{- end }}
  {{- if and $takeover (lt (int $.Values.replicas) (int .spec.replicas)) }}
    {{- fail "replicas cannot shrink during a take-over: finish it, and remove takeover.peerUrls" }}
  {{- end }}
  {{- range .spec.volumeClaimTemplates }}
    {{- $size := .spec.resources.requests.storage }}
    {{- if ne (include "holdfast.bytes" $size) (include "holdfast.bytes" $.Values.storage.size) }}
      {{- fail (print "storage.size cannot change from " $size ", because Kubernetes forbids that for a StatefulSet: enlarge the claims by hand") }}
    {{- else if ne (.spec.storageClassName | default "") $.Values.storage.className }}
      {{- fail "storage.className cannot change: restore into a new release" }}
    {{- end }}
  {{- end }}
{{- end }}
