{{- $name := include "holdfast.name" . -}}
{{- $labels := include "holdfast.selector" . | fromYaml -}}
{{- $selector := dict "matchLabels" $labels -}}
{{- $tls := include "holdfast.tlsSecret" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-members
  {{- /* No member is ready before a majority runs. */}}
  podManagementPolicy: Parallel
  selector: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ include "holdfast.labels" (list . $labels .Values.podLabels) }}
      annotations:
        kubectl.kubernetes.io/default-container: holdfast
        {{- /* A member reads the keys only at its start. */}}
        {{- with .Values.archive.publicKeys }}
        checksum/archive-keys: {{ toJson . | sha256sum | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "holdfast.pod" . | nindent 6 }}
      {{- /* An orderly stop takes less than 20 seconds. */}}
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 30 }}
      {{- $node := dict "labelSelector" $selector "topologyKey" "kubernetes.io/hostname" }}
      {{- $term := eq .Values.spread "required" | ternary $node (dict "weight" 100 "podAffinityTerm" $node) }}
      {{- $rule := print .Values.spread "DuringSchedulingIgnoredDuringExecution" }}
      {{- $affinity := .Values.affinity | default dict | deepCopy }}
      {{- $terms := append (dig "podAntiAffinity" $rule list $affinity) $term }}
      affinity: {{ mergeOverwrite $affinity (dict "podAntiAffinity" (dict $rule $terms)) | toJson }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {{ toJson $selector }}
      {{- with .Values.restore }}
      {{- if or .from .snapshot .upload }}
      initContainers:
        - name: restore
          {{- include "holdfast.container" $ | nindent 10 }}
          args:
            - util
            - pod
            - restore
            - --installing=$(INSTALLING)
            {{- if .from }}
            - {{ print "--from=" .from | quote }}
            {{- else if .snapshot }}
            - {{ print "--snapshot=" .snapshot | quote }}
            {{- else }}
            - --upload
            {{- end }}
            {{- with .bumpRevision }}
            - --bump-revision={{ int64 . }}
            {{- end }}
            {{- with .toRevision }}
            - --to-revision={{ int64 . }}
            {{- end }}
            {{- with .toTime }}
            - --to-time={{ . }}
            {{- end }}
            {{- with .timeline }}
            - --timeline={{ int . }}
            {{- end }}
            {{- if .keySecret }}
            - --archive-keys=/etc/holdfast/restore/archive.key
            {{- end }}
            - --
            {{- include "holdfast.flags" $ | nindent 12 }}
          env:
            {{- include "holdfast.env" $ | nindent 12 }}
          envFrom:
            {{- include "holdfast.envFrom" $ | nindent 12 }}
            {{- /* The Secrets of a restore are optional, so that they can be deleted afterwards. */}}
            {{- with .credentialsSecret | default $.Values.archive.credentialsSecret }}
            - secretRef: {name: {{ quote . }}, optional: true}
            {{- end }}
          resources: {{ toJson $.Values.resources }}
          volumeMounts:
            {{- include "holdfast.mounts" $ | nindent 12 }}
            {{- if .keySecret }}
            - {name: restore-key, mountPath: /etc/holdfast/restore, readOnly: true}
            {{- end }}
      {{- end }}
      {{- end }}
      containers:
        - name: holdfast
          {{- include "holdfast.container" . | nindent 10 }}
          args:
            {{- include "holdfast.flags" . | nindent 12 }}
          env:
            {{- include "holdfast.env" . | nindent 12 }}
            {{- if and (.Values.takeover).peerUrls .Values.auth.rootPasswordSecret }}
            - name: ROOT_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote .Values.auth.rootPasswordSecret }}, key: {{ quote .Values.auth.rootPasswordKey }}}
            - {name: HOLDFAST_TAKEOVER_USER, value: "root:$(ROOT_PASSWORD)"}
            {{- end }}
            {{- /* For `kubectl exec POD -- etcdctl`. */}}
            - name: HOLDFAST_DEFAULT_ENDPOINTS
              value: {{ include "holdfast.scheme" . }}://$(POD_NAME).{{ include "holdfast.domain" . }}:2379
            {{- if $tls }}
            - {name: HOLDFAST_DEFAULT_CACERT, value: /etc/holdfast/tls/ca.crt}
            - {name: HOLDFAST_DEFAULT_CERT, value: /etc/holdfast/tls/tls.crt}
            - {name: HOLDFAST_DEFAULT_KEY, value: /etc/holdfast/tls/tls.key}
            {{- end }}
          envFrom:
            {{- include "holdfast.envFrom" . | nindent 12 }}
            {{- with .Values.archive.credentialsSecret }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          {{- /* The port is closed while a member recovers, or waits for its cluster. A restart helps in neither case. */}}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 43200
          {{- /* /livez needs no majority. */}}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            {{- /* A drain of a node would ignore minReadySeconds. */}}
            initialDelaySeconds: {{ int .Values.readyDelaySeconds }}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          lifecycle:
            preStop:
              sleep: {seconds: {{ int .Values.drainSeconds }}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- include "holdfast.mounts" . | nindent 12 }}
      volumes:
        {{- if include "holdfast.isTrial" . }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- if $tls }}
        - name: tls
          secret: {secretName: {{ quote $tls }}}
        - name: peer-tls
          secret: {secretName: {{ .Values.tls.peerSecret | default $tls | quote }}}
        {{- end }}
        {{- with .Values.archive.claim }}
        - name: archive
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- if .Values.archive.publicKeys }}
        - name: archive-keys
          configMap: {name: {{ $name }}-archive-keys}
        {{- end }}
        {{- with .Values.restore.keySecret }}
        - name: restore-key
          secret: {secretName: {{ quote . }}, optional: true}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  {{- if not (include "holdfast.isTrial" .) }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
  {{- end }}
