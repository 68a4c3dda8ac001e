{{- /*
The Jobs that change the members.

- The hook `prepare` removes members before Helm changes the StatefulSet. Before an installation, it only shows that
  the image runs. A StatefulSet would never replace pods with a wrong image, because none of them becomes ready.
- The hook `gate` waits until a pod may restart.
- An ordinary Job adds members. A hook cannot: the new pods do not exist before the change, and `--wait` runs the
  later hooks only when these pods are ready.
- The hook `check` waits for that Job. So Helm reports success only if the cluster has the wanted members.

During a take-over, the operator changes the members. Only a later rollback to such a revision runs a Job.
*/ -}}
{{- $name := include "holdfast.name" . }}
{{- $state := include "holdfast.state" . | fromJson }}
{{- $auth := empty .Values.auth.rootPasswordSecret | ternary list (list "--enable-auth") }}
{{- /* A Job cannot be changed, so each revision has its own. */}}
{{- $jobs := list (dict "suffix" (print "-add-" (include "holdfast.rendering" .)) "args" (append $auth "--only=add")) }}
{{- if ne .Values.templateOnly "installing" }}
  {{- /* A parent chart may create the account or the pull secret only after this hook. */}}
  {{- $events := contains "/charts/" .Template.BasePath | ternary "" "pre-install," | printf "%spre-upgrade,pre-rollback" }}
  {{- $jobs = append $jobs (dict "suffix" "-hook" "role" "prepare" "hook" $events "args" (list "--only=remove")) }}
  {{- $jobs = append $jobs (dict "suffix" "-gate" "role" "gate" "hook" "pre-upgrade" "weight" 1 "args" (list "--only=remove" "--before-restart")) }}
{{- end }}
{{- if not .Values.templateOnly }}
  {{- $jobs = append $jobs (dict "suffix" "-check" "role" "check" "hook" "post-install,post-upgrade,post-rollback" "args" $auth) }}
{{- end }}
{{- $tls := include "holdfast.tlsSecret" . }}
{{- if (.Values.takeover).peerUrls }}
  {{- $rollback := dict "suffix" "-hook" "role" "prepare" "hook" "pre-rollback" "args" (list "--only=remove") }}
  {{- $jobs = empty .Values.templateOnly | ternary (list $rollback) list }}
{{- end }}
{{- range $jobs }}
{{- /* The Job of an installation outlasts Helm, so that late pods still get their password and their peers. */}}
{{- $seconds := max $.Values.jobs.timeoutSeconds (ternary 86400 0 (not (or .hook $state.isFounded))) }}
{{- $isBefore := has .role (list "prepare" "gate") }}
{{- /* The installation itself may bring the Secrets. */}}
{{- $optional := and $isBefore (not $state.isFounded) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "holdfast.metadata" (dict "root" $ "suffix" .suffix) | nindent 2 }}
  {{- if .hook }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-weight: "{{ int .weight }}"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
spec:
  {{- /* A pod that cannot start now must not change the members days later. */}}
  activeDeadlineSeconds: {{ add $seconds 45 }}
  {{- /* A killed pod is replaced. A command that has given up is not repeated. */}}
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {operator: In, values: [1]}
  template:
    metadata:
      labels: {{ include "holdfast.labels" (list $ (dict "app.kubernetes.io/component" "job") $.Values.jobs.podLabels) }}
      annotations: {{ toJson $.Values.jobs.podAnnotations }}
    spec:
      {{- include "holdfast.pod" $ | nindent 6 }}
      {{- with ($.Values.affinity).nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - name: scale
          {{- include "holdfast.container" $ | nindent 10 }}
          args:
            - util
            - pod
            - scale
            - --peer-urls={{ include "holdfast.urls" (dict "root" $ "port" 2380) }}
            - --give-up-after={{ $seconds }}s
            {{- range .args }}
            - {{ . }}
            {{- end }}
          resources: {{ toJson $.Values.jobs.resources }}
          {{- if $isBefore }}
          envFrom:
            - {prefix: APPLIED_, configMapRef: {name: {{ $name }}-members, optional: true}}
          {{- end }}
          env:
            {{- with .role }}
            - {name: HOLDFAST_HOOK, value: {{ . }}}
            {{- end }}
            {{- if $isBefore }}
            - name: APPLIED_INSTALLING
              valueFrom: {configMapKeyRef: {name: {{ $name }}-founded, key: INSTALLING_{{ $state.number }}, optional: true}}
            - {name: WANTED_ETCD_INITIAL_CLUSTER, value: {{ include "holdfast.initialCluster" $ | quote }}}
            - {name: WANTED_RENDERING, value: "{{ include "holdfast.rendering" $ }}"}
            {{- /* checks.yaml has compared these values if it could see the cluster. */}}
            {{- if $state.isNew }}
            - {name: WANTED_FIXED_VALUES, value: {{ include "holdfast.fixedValues" $ | quote }}}
            - {name: WANTED_NETWORK_POLICY, value: "{{ include "holdfast.policy" $ }}"}
            {{- end }}
            {{- end }}
            - name: ETCDCTL_ENDPOINTS
              value: {{ include "holdfast.urls" (dict "root" $ "port" 2379) }}
            {{- with $.Values.auth.rootPasswordSecret }}
            - {name: ETCDCTL_USER, value: root}
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: {{ quote $.Values.auth.rootPasswordKey }}, optional: {{ $optional }}}
            {{- end }}
      {{- if $tls }}
            - {name: ETCDCTL_CACERT, value: /etc/holdfast/tls/ca.crt}
            - {name: ETCDCTL_CERT, value: /etc/holdfast/tls/tls.crt}
            - {name: ETCDCTL_KEY, value: /etc/holdfast/tls/tls.key}
          volumeMounts:
            - {name: tls, mountPath: /etc/holdfast/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: {{ quote $tls }}, optional: {{ $optional }}}
      {{- end }}
{{- end }}
