{{- if .Values.networkPolicy.enabled }}
# The peer port gives full access to the data.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "hawser.metadata" (list . "" "member") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "hawser.selector" (list . "member") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2379, protocol: TCP}, {port: 2381, protocol: TCP}]
    - ports: [{port: 2380, protocol: TCP}]
      from:
        {{- range list "member" "proxy" }}
        - podSelector:
            matchLabels:
              {{- include "hawser.selector" (list $ .) | nindent 14 }}
        {{- end }}
{{- end }}
