apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- /* maxUnavailable would count from the StatefulSet's size, which `kubectl scale` lowers without removing a member. */}}
  minAvailable: {{ sub .Values.replicas 1 }}
  selector:
    matchLabels:
      {{- include "holdfast.selector" . | nindent 6 }}
