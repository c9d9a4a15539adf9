{{- /*
Generated Secrets are read back at each upgrade, and outlive the release as its volumes do. Tools that
render without a cluster generate new values each time, which the immutable ones reject.
*/}}
{{- $name := include "hawser.name" . }}
{{- if not .Values.clusterToken.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "hawser.metadata" (list . "-token" "member") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
immutable: true
data:
  token: {{ lookup "v1" "Secret" .Release.Namespace (print $name "-token") | dig "data" "token" (randAlphaNum 40 | b64enc) | quote }}
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "hawser.metadata" (list . "-root" "member") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
immutable: true
data:
  password: {{ lookup "v1" "Secret" .Release.Namespace (print $name "-root") | dig "data" "password" (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
