{{- /*
The Jobs need different names, or kustomize rejects them and Argo CD runs only one. Each replaces its
own leftover of an operation that Helm gave up on.
*/}}
{{- $name := include "hawser.name" . }}
{{- $settings := list }}
{{- range $key, $value := .Values.settings }}
{{- /* YAML reads on and off as booleans, and Helm reads numbers as floats. */}}
{{- if kindIs "bool" $value }}{{ $value = ternary "on" "off" $value }}{{ else if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end }}
{{- $settings = append $settings (print $key "=" $value) }}
{{- end }}
{{- range $key := list "url" "interval" "fullInterval" "retention" "hold" }}
{{- with get $.Values.backup $key }}
{{- $settings = append $settings (print "backup-" (kebabcase $key) "=" .) }}
{{- end }}
{{- end }}
{{- with .Values.backup.recipients }}
{{- $settings = append $settings (print "backup-recipients=" (join "," .)) }}
{{- end }}
{{- range $command, $events := dict "prepare" "pre-upgrade,pre-rollback" "reconcile" "post-install,post-upgrade,post-rollback" }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "hawser.metadata" (list . (ternary "-hook-prepare" "-hook" (eq $command "prepare")) "hook") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The command retries by itself. Only an eviction starts another pod.
  backoffLimit: 0
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
  activeDeadlineSeconds: {{ add 30 .Values.hooks.timeoutSeconds }}
  ttlSecondsAfterFinished: 86400
  template:
    {{- include "hawser.pod" (list . "hook") | nindent 4 }}
      restartPolicy: Never
      containers:
        - {{ include "hawser.container" . | indent 10 | trim }}
          args:
            - statefulset
            - {{ $command }}
            - --name={{ $name }}
            - --domain={{ include "hawser.podDomain" . }}
            - --replicas={{ int .Values.replicaCount }}
            - --timeout={{ int .Values.hooks.timeoutSeconds }}s
            - --dial-timeout=5s
            - --endpoints={{ include "hawser.clientURL" . }}
            {{- if .Values.tls.enabled }}
            - --cacert=/etc/hawser/root/ca.crt
            - --cert=/etc/hawser/root/tls.crt
            - --key=/etc/hawser/root/tls.key
            {{- end }}
            {{- if eq $command "prepare" }}
            - --check-health={{ .Values.hooks.checkHealth }}
            {{- else if .Values.auth.enabled }}
            - --enable-auth
            {{- end }}
            {{- range $ordinal, $labels := (.Values.memberLabels).byOrdinal }}
            {{- range $key, $value := $labels }}
            - {{ print "--label=" $ordinal ":" $key "=" $value | quote }}
            {{- end }}
            {{- end }}
            {{- range $settings }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- /* The Secret may not exist yet, or be left from a revision that enabled authentication. */}}
            {{- $password := dict "name" (include "hawser.passwordSecret" .) "key" "password" "optional" true | toJson }}
            {{- if not (and .Values.tls.enabled .Values.tls.clientCertAuth) }}
            - {name: ETCDCTL_USER, value: root}
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef: {{ $password }}
            {{- end }}
            {{- if eq $command "prepare" }}
            # Helm has not updated the ConfigMap yet.
            - name: HAWSER_CURRENT_REPLICAS
              valueFrom:
                configMapKeyRef: {name: {{ $name }}, key: REPLICA_COUNT, optional: true}
            # Argo CD runs this hook at the first sync too, before anything exists.
            - {name: HAWSER_CURRENT_REPLICAS_DEFAULT, value: "0"}
            {{- else }}
            - name: HAWSER_ROOT_PASSWORD
              valueFrom:
                secretKeyRef: {{ $password }}
            {{- end }}
          resources: {{ .Values.hooks.resources | default dict | toJson }}
          {{- if .Values.tls.enabled }}
          volumeMounts:
            - {name: root-tls, mountPath: /etc/hawser/root, readOnly: true}
      volumes:
        - name: root-tls
          secret: {secretName: {{ $name }}-root-tls, defaultMode: 288, optional: {{ eq $command "prepare" }}}
          {{- end }}
{{- end }}
{{- end }}
