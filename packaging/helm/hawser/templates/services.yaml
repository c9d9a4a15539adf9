apiVersion: v1
kind: Service
metadata:
  {{- include "hawser.metadata" (list . "-peers" "member") | nindent 2 }}
spec:
  clusterIP: None
  # Members must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "hawser.selector" (list . "member") | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: 2379}
    - {name: peer, port: 2380, targetPort: 2380}
    - {name: metrics, port: 2381, targetPort: 2381}
{{- range $component, $suffix := dict "member" "" "proxy" "-proxy" }}
{{- if or (eq $component "member") $.Values.proxy.replicaCount }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "hawser.metadata" (list $ $suffix $component) | nindent 2 }}
  {{- with $.Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $.Values.service.type }}
  selector:
    {{- include "hawser.selector" (list $ $component) | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
{{- end }}
{{- end }}
{{- if and .Values.proxy.replicaCount .Values.monitoring.serviceMonitor }}
---
# Apart from the proxies' client Service, which may be a public one.
apiVersion: v1
kind: Service
metadata:
  {{- include "hawser.metadata" (list . "-proxy-metrics" "proxy") | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "hawser.selector" (list . "proxy") | nindent 4 }}
  ports:
    - {name: metrics, port: 2381, targetPort: 2381}
{{- end }}
