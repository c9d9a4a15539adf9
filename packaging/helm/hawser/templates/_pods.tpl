{{/* The start of a pod template. Takes the root context and a component. It ends inside the spec. */}}
{{- define "hawser.pod" -}}
{{- $values := (first .).Values -}}
metadata:
  labels:
    {{- include "hawser.selector" . | nindent 4 }}
    {{- with $values.podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with $values.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with $values.podSecurityContext }}
  securityContext: {{ toJson . }}
  {{- end }}
  {{- with $values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  {{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
  {{- with get $values $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}

{{- define "hawser.container" -}}
name: hawser
image: {{ print .Values.image.repository ":" .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- with .Values.securityContext }}
securityContext: {{ toJson . }}
{{- end }}
{{- end }}

{{/* What follows is common to members and proxies. */}}

{{/* Takes the root context and a component. */}}
{{- define "hawser.serverPod" -}}
{{- $values := (first .).Values -}}
{{ include "hawser.pod" . }}
  terminationGracePeriodSeconds: {{ add 45 $values.preStopSeconds }}
  topologySpreadConstraints:
    {{- range $key := list $values.topology.zoneKey "kubernetes.io/hostname" | uniq }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $values.topology.required }}
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels:
          {{- include "hawser.selector" $ | nindent 10 }}
    {{- end }}
  {{- /* The scheduler applies no soft constraint to a node that lacks the key of one, such as the zone. */}}
  {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "hawser.selector" . | fromYaml)) }}
  {{- $affinity := eq (last .) "member" | ternary $values.affinity dict | default dict | deepCopy }}
  {{- $anti := $affinity.podAntiAffinity | default dict }}
  {{- $preferred := $anti.preferredDuringSchedulingIgnoredDuringExecution | default list }}
  {{- $_ := set $anti "preferredDuringSchedulingIgnoredDuringExecution" (append $preferred (dict "weight" 100 "podAffinityTerm" $apart)) }}
  affinity: {{ set $affinity "podAntiAffinity" $anti | toJson }}
{{- end }}

{{- define "hawser.serverContainer" -}}
{{ include "hawser.container" . }}
{{- range $kind, $path := dict "startup" "/livez" "liveness" "/livez" "readiness" "/readyz" }}
{{ $kind }}Probe:
  httpGet: {path: {{ $path }}, port: metrics}
  {{- get $.Values.probes $kind | toYaml | nindent 2 }}
{{- end }}
{{- with int .Values.preStopSeconds }}
lifecycle:
  preStop:
    sleep: {seconds: {{ . }}}
{{- end }}
{{- end }}

{{- define "hawser.serverArgs" -}}
- --listen-client-urls={{ include "hawser.scheme" . }}://0.0.0.0:2379
- --listen-metrics-urls=http://0.0.0.0:2381
{{- if .Values.tls.enabled }}
- --cert-file=/etc/hawser/server/tls.crt
- --key-file=/etc/hawser/server/tls.key
{{- if .Values.tls.clientCertAuth }}
- --client-cert-auth
- --trusted-ca-file=/etc/hawser/server/ca.crt
{{- end }}
- --peer-cert-file=/etc/hawser/peer/tls.crt
- --peer-key-file=/etc/hawser/peer/tls.key
- --peer-trusted-ca-file=/etc/hawser/peer/ca.crt
{{- end }}
{{- end }}

{{/* The servers enable authentication themselves, because no hook runs when all volumes are lost. */}}
{{- define "hawser.serverEnv" -}}
{{- if .Values.auth.enabled -}}
- name: ETCD_INITIAL_ROOT_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ include "hawser.passwordSecret" . | quote }}, key: password}
{{- end }}
{{- end }}

{{- define "hawser.serverMounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if .Values.tls.enabled }}
- {name: server-tls, mountPath: /etc/hawser/server, readOnly: true}
- {name: peer-tls, mountPath: /etc/hawser/peer, readOnly: true}
{{- end }}
{{- end }}

{{- define "hawser.serverVolumes" -}}
- {name: tmp, emptyDir: {}}
{{- if .Values.tls.enabled }}
{{- range list "server-tls" "peer-tls" }}
- name: {{ . }}
  secret: {secretName: {{ include "hawser.name" $ }}-{{ . }}, defaultMode: 288}
{{- end }}
{{- end }}
{{- end }}
