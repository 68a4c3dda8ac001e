{{- /*
The Jobs that change the members.

- A hook removes members before Helm changes the StatefulSet.
- An ordinary Job adds members. A hook cannot: the new pods do not exist before the change, and `--wait` runs the
  later hooks only when these pods are ready.
- A last hook does what is left. So Helm reports success only if the cluster has the wanted members.

Helm deletes a Job that has the name of a hook. So a hook ends the hook of an interrupted command, which may have had
another goal. And a rollback runs the ordinary Job of its revision again, even if that Job still exists.
*/ -}}
{{- $auth := empty .Values.auth.rootPasswordSecret | ternary list (list "--enable-auth") }}
{{- /* A Job cannot be changed, so each revision has its own. `helm template` always renders revision 1. */}}
{{- $add := list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 8 | print "-add-" }}
{{- $before := dict "suffix" "-hook" "hook" "pre-upgrade" "args" (list "--only=remove" "--before-restart") }}
{{- $jobs := list (dict "suffix" $add "args" (append $auth "--only=add")) }}
{{- if not .Values.templateOnly }}
  {{- $jobs = append $jobs (dict "suffix" $add "hook" "pre-rollback" "args" (list "--only=remove")) }}
  {{- $jobs = append $jobs (dict "suffix" "-hook" "hook" "post-install,post-upgrade,post-rollback" "args" $auth) }}
{{- end }}
{{- if ne .Values.templateOnly "installing" }}
  {{- $jobs = append $jobs $before }}
{{- end }}
{{- $tls := include "holdfast.tlsSecret" . }}
{{- range $jobs }}
{{- /* The Job of an installation outlasts Helm, so that late pods still get their password and their peers. */}}
{{- $isFirst := and (not .hook) $.Release.IsInstall (ne $.Values.templateOnly "installed") }}
{{- $seconds := max $.Values.jobs.timeoutSeconds (ternary 86400 0 $isFirst) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "holdfast.metadata" (dict "root" $ "suffix" .suffix) | nindent 2 }}
  {{- with .hook }}
  annotations:
    helm.sh/hook: {{ . }}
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
      labels:
        {{- include "holdfast.instance" $ | nindent 8 }}
        app.kubernetes.io/component: job
        {{- with $.Values.jobs.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations: {{ toJson $.Values.jobs.podAnnotations }}
    spec:
      {{- include "holdfast.pod" $ | nindent 6 }}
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
          env:
            - name: ETCDCTL_ENDPOINTS
              value: {{ include "holdfast.urls" (dict "root" $ "port" 2379) }}
            {{- with $.Values.auth.rootPasswordSecret }}
            - {name: ETCDCTL_USER, value: root}
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: {{ quote $.Values.auth.rootPasswordKey }}}
            {{- end }}
      {{- if $tls }}
            - {name: ETCDCTL_CACERT, value: /etc/holdfast/tls/ca.crt}
            - {name: ETCDCTL_CERT, value: /etc/holdfast/tls/tls.crt}
            - {name: ETCDCTL_KEY, value: /etc/holdfast/tls/tls.key}
          volumeMounts:
            - {name: tls, mountPath: /etc/holdfast/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: {{ quote $tls }}}
      {{- end }}
{{- end }}
