{{/* The prefix of all names. It leaves room for suffixes, and for the hash in a StatefulSet's pod label. */}}
{{- define "hawser.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-hawser") (contains "hawser" .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,46}$" $name) -}}
{{- fail (printf "%s cannot name the Services: it must start with a letter and have at most 47 letters, digits and hyphens; set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* Takes the root context and a component. */}}
{{- define "hawser.selector" -}}
app.kubernetes.io/name: hawser
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes the root context, the suffix of the name, and a component. It ends inside the labels. */}}
{{- define "hawser.metadata" -}}
{{- $ := first . -}}
name: {{ include "hawser.name" $ }}{{ index . 1 }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "hawser.selector" (list $ (last .)) | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
{{- end }}

{{- define "hawser.scheme" -}}
{{ ternary "https" "http" .Values.tls.enabled }}
{{- end }}

{{- define "hawser.namespaceDomain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "hawser.podDomain" -}}
{{ include "hawser.name" . }}-peers.{{ include "hawser.namespaceDomain" . }}
{{- end }}

{{- define "hawser.clientURL" -}}
{{ include "hawser.scheme" . }}://{{ include "hawser.name" . }}.{{ include "hawser.namespaceDomain" . }}:2379
{{- end }}

{{/* Takes the root context and an ordinal. */}}
{{- define "hawser.peerURL" -}}
{{- $ := first . -}}
{{ include "hawser.scheme" $ }}://{{ include "hawser.name" $ }}-{{ last . }}.{{ include "hawser.podDomain" $ }}:2380
{{- end }}

{{/* The peer URLs of all pods. A cluster is founded only if each of them says that it has no data. */}}
{{- define "hawser.joinURLs" -}}
{{- range until (int .Values.replicaCount) }}{{ if . }},{{ end }}{{ include "hawser.peerURL" (list $ .) }}{{ end -}}
{{- end }}

{{- define "hawser.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "hawser.name" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{- define "hawser.passwordSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "hawser.name" .) "-root") }}
{{- end }}

{{/* The Prometheus job. The dashboard expects it to start with "hawser". */}}
{{- define "hawser.job" -}}
hawser/{{ .Release.Namespace }}/{{ include "hawser.name" . }}
{{- end }}

{{/* The certificates, by the middle of their Secrets' names. The wildcard covers pods that are added later. */}}
{{- define "hawser.certificates" -}}
{{- $name := include "hawser.name" . -}}
{{- $pods := print "*." (include "hawser.podDomain" .) -}}
{{- $names := list $pods "localhost" -}}
{{- range list $name (print $name "-proxy") -}}
{{- $names = concat $names (list . (print . "." $.Release.Namespace) (print . "." $.Release.Namespace ".svc") (print . "." (include "hawser.namespaceDomain" $))) -}}
{{- end -}}
server:
  ca: client
  commonName: hawser-server
  dnsNames: {{ concat $names .Values.tls.extraDNSNames | toJson }}
  ipAddresses: {{ prepend .Values.tls.extraIPAddresses "127.0.0.1" | toJson }}
  usages: [digital signature, server auth]
peer:
  ca: peer
  commonName: hawser-peer
  dnsNames: [{{ quote $pods }}]
  ipAddresses: []
  usages: [digital signature, server auth, client auth]
root:
  ca: client
  commonName: root
  dnsNames: []
  ipAddresses: []
  usages: [digital signature, client auth]
{{- end }}
