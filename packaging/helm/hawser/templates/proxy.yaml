{{- if .Values.proxy.replicaCount }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "hawser.metadata" (list . "-proxy" "proxy") | nindent 2 }}
spec:
  replicas: {{ int .Values.proxy.replicaCount }}
  selector:
    matchLabels:
      {{- include "hawser.selector" (list . "proxy") | nindent 6 }}
  template:
    {{- include "hawser.serverPod" (list . "proxy") | nindent 4 }}
      containers:
        - {{ include "hawser.serverContainer" . | indent 10 | trim }}
          args:
            - proxy
            {{- include "hawser.serverArgs" . | nindent 12 }}
            {{- range .Values.proxy.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: ETCD_JOIN
              valueFrom:
                configMapKeyRef: {name: {{ include "hawser.name" . }}, key: PROXY_JOIN}
            {{- include "hawser.serverEnv" . | nindent 12 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: metrics, containerPort: 2381}
          resources: {{ .Values.proxy.resources | default dict | toJson }}
          volumeMounts:
            {{- include "hawser.serverMounts" . | nindent 12 }}
      volumes:
        {{- include "hawser.serverVolumes" . | nindent 8 }}
{{- end }}
