{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
      app.kubernetes.io/component: pods
  endpoints:
    - port: api
      interval: {{ .Values.serviceMonitor.interval }}
      scheme: {{ include "quorate.scheme" . }}
      relabelings:
        # The default is the pod's IP address, which changes.
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
      {{- if not .Values.insecure }}
      authorization:
        credentials: { name: {{ include "quorate.tokenSecret" . }}, key: monitor.token }
      tlsConfig:
        serverName: {{ include "quorate.serviceHost" . }}
        ca:
          secret: { name: {{ include "quorate.caSecret" . }}, key: ca.crt }
      {{- end }}
{{- end }}
