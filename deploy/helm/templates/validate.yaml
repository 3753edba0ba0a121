{{- /* Rules that values.schema.json cannot express. Renders nothing. */}}
{{- $end := add .Values.firstOrdinal .Values.replicaCount }}
{{- if and .Release.IsInstall (gt (int .Values.bootstrap.members) $end) }}
  {{- fail "replicaCount: must be at least bootstrap.members" }}
{{- end }}
{{- if gt (int .Values.bootstrap.replicas) (int .Values.bootstrap.members) }}
  {{- fail "bootstrap.replicas: must be at most bootstrap.members" }}
{{- end }}
{{- if and .Values.tls.nodeSecret (or .Values.tls.caSecret .Values.tls.extraHosts) }}
  {{- fail "tls.nodeSecret: cannot be combined with tls.caSecret or tls.extraHosts" }}
{{- end }}
{{- if and .Values.backup.enabled (eq (empty .Values.backup.target) (empty .Values.backup.claimName)) }}
  {{- fail "backup: set either target or claimName" }}
{{- end }}
{{- if and .Values.backup.enabled .Values.auth.tokenSecret (not .Values.insecure) }}
  {{- with lookup "v1" "Secret" .Release.Namespace .Values.auth.tokenSecret }}
    {{- if not (dig "data" "backup.token" "" .) }}
      {{- fail (printf "auth.tokenSecret: backups need a token of their own; add backup.token to the Secret %s, such as the output of `openssl rand -hex 32`" .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.name" .) }}
  {{- if lt (int $.Values.firstOrdinal) (int (dig "ordinals" "start" 0 .spec)) }}
    {{- fail "firstOrdinal: must not be lowered; keep the value of the installation (see docs/operators/deployment.md)" }}
  {{- end }}
{{- end }}
