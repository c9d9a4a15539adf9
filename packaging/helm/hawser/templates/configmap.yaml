{{- $name := include "hawser.name" . }}
{{- $fixed := printf "tls=%s clusterDomain=%s" (ternary .Values.tls.source "off" .Values.tls.enabled) .Values.clusterDomain }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "metadata" "annotations" "hawser/fixed-values" $fixed }}
{{- if ne $installed $fixed }}
{{- fail (printf "cannot change %q to %q: the members would no longer reach each other; restore a backup into a new release" $installed $fixed) }}
{{- end }}
# The variables that depend on replicaCount. A container reads them whenever it starts.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "hawser.metadata" (list . "" "member") | nindent 2 }}
  annotations:
    hawser/fixed-values: {{ quote $fixed }}
data:
  REPLICA_COUNT: {{ int .Values.replicaCount | quote }}
  {{- if gt (int .Values.replicaCount) 1 }}
  ETCD_JOIN: {{ include "hawser.joinURLs" . }}
  {{- else }}
  # Any other pod refuses to start with this, instead of starting a second cluster.
  ETCD_INITIAL_CLUSTER: {{ $name }}-0={{ include "hawser.peerURL" (list . 0) }}
  {{- end }}
  PROXY_JOIN: {{ include "hawser.joinURLs" . }}
