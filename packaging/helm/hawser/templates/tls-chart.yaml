{{- if and .Values.tls.enabled (eq .Values.tls.source "chart") }}
{{- $name := include "hawser.name" . }}
{{- $days := 3650 }}
{{- $authorities := dict }}
{{- range $kind := list "client" "peer" }}
{{- $ca := "" }}
{{- with (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s-ca" $name $kind)).data }}
{{- $ca = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
{{- $ca = genCAWithKey (printf "hawser-%s-ca" $kind) $days (genPrivateKey "ecdsa") }}
{{- end }}
{{- $_ := set $authorities $kind $ca }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "hawser.metadata" (list $ (printf "-%s-ca" $kind) "member") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
type: kubernetes.io/tls
immutable: true
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
{{- end }}
{{- range $kind, $wanted := include "hawser.certificates" . | fromYaml }}
{{- $ca := get $authorities $wanted.ca }}
{{- $inputs := list $wanted $ca.Cert | toJson | sha256sum }}
{{- $secret := lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s-tls" $name $kind) }}
{{- $data := $secret.data }}
{{- if ne $inputs (dig "metadata" "annotations" "hawser/issued-for" "" $secret) }}
{{- $issued := genSignedCertWithKey $wanted.commonName $wanted.ipAddresses $wanted.dnsNames $days $ca (genPrivateKey "ecdsa") }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "hawser.metadata" (list $ (printf "-%s-tls" $kind) "member") | nindent 2 }}
  annotations:
    hawser/issued-for: {{ quote $inputs }}
type: kubernetes.io/tls
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
