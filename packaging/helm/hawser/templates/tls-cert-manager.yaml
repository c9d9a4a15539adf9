{{- if and .Values.tls.enabled (eq .Values.tls.source "cert-manager") }}
{{- $name := include "hawser.name" . }}
{{- $issuers := dict "client" .Values.tls.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "hawser.metadata" (list . "-self-signed" "member") | nindent 2 }}
spec:
  selfSigned: {}
{{- range $kind := list "client" "peer" }}
{{- if not (get $issuers $kind) }}
{{- $ca := printf "%s-%s-ca" $name $kind }}
{{- $_ := set $issuers $kind (dict "kind" "Issuer" "name" $ca) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "hawser.metadata" (list $ (printf "-%s-ca" $kind) "member") | nindent 2 }}
spec:
  secretName: {{ $ca }}
  secretTemplate:
    labels:
      {{- include "hawser.selector" (list $ "member") | nindent 6 }}
  isCA: true
  commonName: hawser-{{ $kind }}-ca
  duration: 87600h
  # Servers read the CA only when they start, so a renewal must keep its key.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "hawser.metadata" (list $ (printf "-%s-ca" $kind) "member") | nindent 2 }}
spec:
  ca: {secretName: {{ $ca }}}
{{- end }}
{{- end }}
{{- range $kind, $wanted := include "hawser.certificates" . | fromYaml }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "hawser.metadata" (list $ (printf "-%s-tls" $kind) "member") | nindent 2 }}
spec:
  secretName: {{ $name }}-{{ $kind }}-tls
  secretTemplate:
    labels:
      {{- include "hawser.selector" (list $ "member") | nindent 6 }}
  {{- range $key := list "commonName" "dnsNames" "ipAddresses" "usages" }}
  {{- with get $wanted $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{ get $issuers $wanted.ca | toJson }}
{{- end }}
{{- end }}
