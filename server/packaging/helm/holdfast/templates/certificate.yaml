{{- with .Values.tls.certManager.issuerRef }}
{{- $name := include "holdfast.name" $ }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "holdfast.metadata" (dict "root" $) | nindent 2 }}
spec:
  secretName: {{ include "holdfast.tlsSecret" $ }}
  issuerRef: {{ toJson . }}
  commonName: {{ $name }}-member
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  dnsNames:
    - "*.{{ include "holdfast.domain" $ }}"
    - {{ quote $name }}
    - {{ $name }}.{{ $.Release.Namespace }}
    - {{ $name }}.{{ $.Release.Namespace }}.svc
    - {{ $name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
    {{- /* For `kubectl port-forward`. */}}
    - localhost
{{- end }}
