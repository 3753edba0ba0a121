{{- define "quorate.settings" }}
data_dir: /var/lib/quorate
listen:
  http: 0.0.0.0:7001
  peer: 0.0.0.0:7101
  {{- if include "quorate.hasRedis" . }}
  redis: 0.0.0.0:7201
  {{- end }}
{{- if .Values.insecure }}
insecure: true
{{- else }}
tls:
  cert_file: /etc/quorate/certs/{id}.crt
  key_file: /etc/quorate/certs/{id}.key
  ca_file: /etc/quorate/access/ca.crt
auth:
  root_token_file: /etc/quorate/access/root.token
  monitor_token_file: /etc/quorate/access/monitor.token
{{- end }}
{{- end }}

{{- $first := int .Values.firstOrdinal }}
{{- $workers := .Values.workers | default 1 | toString }}
{{- $seeds := dict }}
{{- range until (int .Values.bootstrap.members) }}
  {{- $pod := printf "%s-%d" (include "quorate.name" $) (add $first .) }}
  {{- $_ := set $seeds $pod (printf "%s.%s:7101" $pod (include "quorate.podDomain" $)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
data:
  # The hooks of the next upgrade or rollback read this to find the pods that it deletes.
  pods: {{ include "quorate.pods" (list . $first .Values.replicaCount) }}
  node.yaml: |
    {{- mergeOverwrite (include "quorate.settings" . | fromYaml) .Values.config | toYaml | nindent 4 }}
    {{- if eq $first 0 }}
    bootstrap:
      nodes:
        {{- toYaml $seeds | nindent 8 }}
      {{- /* Only the pods know what `auto` stands for. */}}
      {{- if or .Values.bootstrap.shards (ne $workers "auto") }}
      shards: {{ .Values.bootstrap.shards | default (div (mul .Values.replicaCount $workers) 3 | min 1024) }}
      {{- end }}
      replicas: {{ .Values.bootstrap.replicas }}
      auto_join: true
      auto_replace: {{ .Values.bootstrap.autoReplace }}
    {{- else }}
    join:
      {{- values $seeds | sortAlpha | toYaml | nindent 6 }}
    {{- end }}
