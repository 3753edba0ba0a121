{{/* Leaves space for the longest suffix: a CronJob's name has at most 52 characters. */}}
{{- define "quorate.name" -}}
{{- $name := contains "quorate" .Release.Name | ternary .Release.Name (print "quorate-" .Release.Name) -}}
{{- $name | trunc 45 | trimSuffix "-" -}}
{{- end }}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Takes a list of the root context and a suffix for the name. Ends within the labels. */}}
{{- define "quorate.metadata" -}}
{{- $root := first . -}}
name: {{ include "quorate.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "quorate.selector" $root | nindent 2 }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{- define "quorate.serviceHost" -}}
{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The domain below which each pod has its name. */}}
{{- define "quorate.podDomain" -}}
{{ include "quorate.name" . }}-pods.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "quorate.scheme" -}}
{{ .Values.insecure | ternary "http" "https" }}
{{- end }}

{{/* Empty if off. `helm upgrade --reuse-values` from an older chart has no `redis` section. */}}
{{- define "quorate.hasRedis" -}}
{{ if (.Values.redis).enabled }}true{{ end }}
{{- end }}

{{/*
`helm upgrade --reuse-values` also keeps the defaults of the previous chart. Charts without `waitForMembers` had a
default of 300, after which a rollout would still stop a pod that a majority depends on.
*/}}
{{- define "quorate.graceSeconds" -}}
{{- $seconds := int .Values.terminationGracePeriodSeconds -}}
{{ and (eq $seconds 300) (not (hasKey .Values "waitForMembers")) | ternary 0 $seconds | default 86400 }}
{{- end }}

{{/* Empty unless the pods read their zone from the API server. From 1.35 on, Kubernetes copies it to a pod's labels. */}}
{{- define "quorate.readsNode" -}}
{{- $from := .Values.zoneFrom | default "auto" -}}
{{ if or (eq $from "node") (and (eq $from "auto") (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version)) }}true{{ end }}
{{- end }}

{{/* The Secret that has ca.crt. */}}
{{- define "quorate.caSecret" -}}
{{ coalesce .Values.tls.nodeSecret .Values.tls.caSecret (print (include "quorate.name" .) "-ca") }}
{{- end }}

{{- define "quorate.tokenSecret" -}}
{{ .Values.auth.tokenSecret | default (print (include "quorate.name" .) "-tokens") }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "quorate.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
securityContext: {{ toJson .Values.podSecurityContext }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "quorate.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ toJson .Values.securityContext }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The volume with the trusted CAs and the tokens, without the CA's key. */}}
{{- define "quorate.accessVolume" -}}
- name: access
  projected:
    defaultMode: 0440
    sources:
      - secret: { name: {{ include "quorate.caSecret" . }}, items: [{ key: ca.crt, path: ca.crt }] }
      - secret: { name: {{ include "quorate.tokenSecret" . }} }
{{- end }}

{{/* Configures the CLI. Takes a list of the root context and the hosts to connect to. */}}
{{- define "quorate.clientEnv" -}}
- { name: QUORATE_ENDPOINTS, value: "{{ range $i, $host := rest . }}{{ if $i }},{{ end }}{{ include "quorate.scheme" (first $) }}://{{ $host }}:7001{{ end }}" }
{{- if not (first .).Values.insecure }}
- { name: QUORATE_CA, value: /etc/quorate/access/ca.crt }
- { name: QUORATE_TOKEN_FILE, value: /etc/quorate/access/root.token }
{{- end }}
{{- end }}

{{/* Pod names, separated by spaces. Takes a list of the root context, the first ordinal and the number of pods. */}}
{{- define "quorate.pods" -}}
{{- range $i := until (int (last .)) }}{{ if $i }} {{ end }}{{ include "quorate.name" (first $) }}-{{ add (index $ 1) $i }}{{ end }}
{{- end }}
