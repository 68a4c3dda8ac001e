apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (dict "root" . "suffix" "-members") | nindent 2 }}
spec:
  clusterIP: None
  {{- /* Members become ready only after they have found each other. */}}
  publishNotReadyAddresses: true
  selector:
    {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
