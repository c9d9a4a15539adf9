{{- $name := include "hawser.name" . }}
{{- $scheme := include "hawser.scheme" . }}
{{- $backup := .Values.backup }}
{{- /* Kubernetes would reject the change too, but only after the first hook has run. */}}
{{- $volumes := print .Values.persistence.size " " .Values.persistence.storageClass | trim }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" "hawser/persistence" $volumes }}
{{- if ne $installed $volumes }}
{{- fail (printf "cannot change persistence from %q to %q: resize the claims, and delete the StatefulSet with --cascade=orphan first" $installed $volumes) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "hawser.metadata" (list . "" "member") | nindent 2 }}
  annotations:
    hawser/persistence: {{ quote $volumes }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ int .Values.replicaCount }}
  # No member is ready until a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "hawser.selector" (list . "member") | nindent 6 }}
  # Nothing in the template depends on replicaCount, so that scaling restarts no pod.
  template:
    {{- include "hawser.serverPod" (list . "member") | nindent 4 }}
      serviceAccountName: {{ include "hawser.serviceAccount" . | quote }}
      containers:
        - {{ include "hawser.serverContainer" . | indent 10 | trim }}
          args:
            - --name=$(POD)
            - --zone=$(ZONE)
            {{- range $key, $value := (.Values.memberLabels).all }}
            - {{ print "--label=" $key "=" $value | quote }}
            {{- end }}
            - --data-dir=/var/lib/hawser/data
            - --advertise-client-urls={{ $scheme }}://$(POD).{{ include "hawser.podDomain" . }}:2379
            - --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
            - --initial-advertise-peer-urls={{ $scheme }}://$(POD).{{ include "hawser.podDomain" . }}:2380
            - --accept-joins
            {{- if and .Values.proxy.replicaCount (not .Values.tls.enabled) }}
            - --accept-proxies
            {{- end }}
            {{- include "hawser.serverArgs" . | nindent 12 }}
            {{- if .Values.tls.enabled }}
            - --peer-client-cert-auth
            # The peer CA signs nothing else. Proxies have no DNS names, and those of new pods lag.
            - --peer-skip-client-san-verification
            {{- end }}
            {{- if hasPrefix "s3://" $backup.url }}
            - {{ print "--backup-allowed-urls=" $backup.url | quote }}
            {{- end }}
            {{- with $backup.restore.from }}
            - {{ print "--restore-from=" . | quote }}
            {{- if $backup.restore.allowEmpty }}
            - --restore-allow-empty
            {{- end }}
            {{- if $backup.restore.identitySecret }}
            - --restore-identity-file=/etc/hawser/restore/identity
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}}
            {{- with $backup.credentialsSecret }}
            - secretRef: {name: {{ quote . }}}
            {{- end }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['{{ .Values.topology.zoneKey }}']"}
            - name: ETCD_INITIAL_CLUSTER_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ .Values.clusterToken.existingSecret | default (print $name "-token") | quote }}, key: token}
            {{- include "hawser.serverEnv" . | nindent 12 }}
            {{- with $backup.endpoint }}
            - {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
            {{- end }}
            {{- with $backup.region }}
            - {name: AWS_REGION, value: {{ quote . }}}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          resources: {{ .Values.resources | default dict | toJson }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/hawser}
            {{- include "hawser.serverMounts" . | nindent 12 }}
            {{- if $backup.restore.identitySecret }}
            - {name: restore, mountPath: /etc/hawser/restore, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- include "hawser.serverVolumes" . | nindent 8 }}
        {{- with $backup.restore.identitySecret }}
        # Optional, so that the Secret can be deleted after the restore.
        - name: restore
          secret: {secretName: {{ quote . }}, defaultMode: 288, optional: true}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
