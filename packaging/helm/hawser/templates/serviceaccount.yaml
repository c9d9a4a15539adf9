{{- if .Values.serviceAccount.create }}
# It has no rights in Kubernetes. It is the members' identity towards object storage.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata := include "hawser.metadata" (list . "" "member") | fromYaml }}
  {{- set $metadata "name" (include "hawser.serviceAccount" .) | toYaml | nindent 2 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
