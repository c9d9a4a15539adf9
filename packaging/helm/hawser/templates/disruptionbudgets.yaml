{{- range $component, $suffix := dict "member" "" "proxy" "-proxy" }}
{{- if and $.Values.podDisruptionBudget.enabled (or (eq $component "member") $.Values.proxy.replicaCount) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "hawser.metadata" (list $ $suffix $component) | nindent 2 }}
spec:
  # Also with many members: any two may share a range of three replicas.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "hawser.selector" (list $ $component) | nindent 6 }}
{{- end }}
{{- end }}
