{{- define "quorate.backupPod" }}
{{- $backup := .Values.backup -}}
metadata:
  # These must not match the selectors of the Services and the disruption budget.
  labels:
    app.kubernetes.io/name: quorate-backup
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
spec:
  {{- include "quorate.pod" . | nindent 2 }}
  restartPolicy: {{ empty $backup.schedule | ternary "Always" "Never" }}
  # EKS adds a volume with the account's token and the AWS_* variables, even without automountServiceAccountToken. It
  # adds no variables if the container already has one of them, so the chart must not set any.
  serviceAccountName: {{ $backup.serviceAccountName | quote }}
  # Kubernetes would fill in this alias itself, and the pod would then keep an account that was removed from the values.
  serviceAccount: {{ $backup.serviceAccountName | quote }}
  containers:
    - name: backup
      {{- include "quorate.container" . | nindent 6 }}
      args:
        - backup
        - create
        - {{ $backup.target | default "/var/backups/quorate" | quote }}
        {{- if $backup.schedule }}
        - --timestamped
        {{- else }}
        - --follow
        {{- /* `helm upgrade --reuse-values` from an older chart has neither value. */}}
        - --interval={{ $backup.interval | default "10s" }}
        - --keep={{ $backup.keep | default "7d" }}
        {{- end }}
        {{- if $backup.keySecret }}
        - --key-file=/etc/quorate/backup/backup.key
        {{- end }}
      env:
        {{- include "quorate.clientEnv" (list . (include "quorate.serviceHost" .)) | replace "/root.token" "/backup.token" | nindent 8 }}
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
    - name: access
      projected:
        defaultMode: 0440
        sources:
          - secret: { name: {{ include "quorate.caSecret" . }}, items: [{ key: ca.crt, path: ca.crt }] }
          - secret: { name: {{ include "quorate.tokenSecret" . }}, items: [{ key: backup.token, path: backup.token }] }
    {{- end }}
    {{- with $backup.keySecret }}
    - { name: key, secret: { secretName: {{ . }}, defaultMode: 0440 } }
    {{- end }}
    {{- with $backup.claimName }}
    - { name: backups, persistentVolumeClaim: { claimName: {{ . }} } }
    {{- end }}
{{- end }}

{{- $backup := .Values.backup }}
{{- if and $backup.enabled $backup.schedule }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "quorate.metadata" (list . "-backup") | nindent 2 }}
    app.kubernetes.io/component: backup
spec:
  schedule: {{ $backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $backup.timeoutSeconds }}
      template:
        {{- include "quorate.backupPod" . | nindent 8 }}
{{- else if $backup.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list . "-backup") | nindent 2 }}
    app.kubernetes.io/component: backup
spec:
  replicas: 1
  # A rolling update would have two pods write to the same target.
  strategy: { type: Recreate }
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-backup
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
  template:
    {{- include "quorate.backupPod" . | nindent 4 }}
{{- end }}
