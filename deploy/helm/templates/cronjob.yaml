{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "quorate.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $backup.timeoutSeconds }}
      template:
        metadata:
          # These must not match the selectors of the Services and the disruption budget.
          labels:
            app.kubernetes.io/name: quorate-backup
            app.kubernetes.io/instance: {{ .Release.Name | quote }}
        spec:
          {{- include "quorate.pod" . | nindent 10 }}
          restartPolicy: Never
          serviceAccountName: {{ $backup.serviceAccountName | quote }}
          containers:
            - name: backup
              {{- include "quorate.container" . | nindent 14 }}
              args:
                - backup
                - create
                - {{ $backup.target | default "/var/backups/quorate" | quote }}
                - --timestamped
                {{- if $backup.keySecret }}
                - --key-file=/etc/quorate/backup/backup.key
                {{- end }}
              env:
                {{- include "quorate.clientEnv" (list . (include "quorate.serviceHost" .)) | nindent 16 }}
              {{- with $backup.envSecret }}
              envFrom: [{ secretRef: { name: {{ . }} } }]
              {{- end }}
              resources: {{ toJson $backup.resources }}
              volumeMounts:
                {{- if not .Values.insecure }}
                - { name: access, mountPath: /etc/quorate/access }
                {{- end }}
                {{- if $backup.keySecret }}
                - { name: key, mountPath: /etc/quorate/backup }
                {{- end }}
                {{- if $backup.claimName }}
                - { name: backups, mountPath: /var/backups/quorate }
                {{- end }}
          volumes:
            {{- if not .Values.insecure }}
            {{- include "quorate.accessVolume" . | nindent 12 }}
            {{- end }}
            {{- with $backup.keySecret }}
            - { name: key, secret: { secretName: {{ . }}, defaultMode: 0440 } }
            {{- end }}
            {{- with $backup.claimName }}
            - { name: backups, persistentVolumeClaim: { claimName: {{ . }} } }
            {{- end }}
{{- end }}
