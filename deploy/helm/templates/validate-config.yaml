{{- /*
The node's rules for its settings that values.schema.json cannot express. Renders nothing.
`npm run build:chart` generates node-settings.json.
*/}}

{{- /* Converts a number of bytes, or a size such as 1.5GiB or 512Mi, to bytes. */}}
{{- define "quorate.bytes" }}
  {{- if kindIs "string" . }}
    {{- $units := dict "" 1 "K" 1024 "M" 1048576 "G" 1073741824 "T" 1099511627776 }}
    {{- mulf (regexFind "^[0-9.]+" .) (regexFind "[KMGT]" . | get $units) | int64 }}
  {{- else }}
    {{- int64 . }}
  {{- end }}
{{- end }}

{{- $node := .Files.Get "node-settings.json" | fromJson }}
{{- $chart := include "quorate.settings" . | fromYaml }}
{{- $config := mergeOverwrite $node.defaults (deepCopy $chart) (.Values.config | default dict | deepCopy) }}

{{- $bytes := dict }}
{{- range $path, $range := $node.sizes }}
  {{- $value := $config }}
  {{- range splitList "." $path }}
    {{- $value = get ($value | default dict) . }}
  {{- end }}
  {{- if $value }}
    {{- $size := include "quorate.bytes" $value | int64 }}
    {{- $_ := set $bytes $path $size }}
    {{- if lt $size (include "quorate.bytes" $range.min | int64) }}
      {{- fail (printf "config.%s: must be at least %s" $path $range.min) }}
    {{- end }}
    {{- if and $range.max (gt $size (include "quorate.bytes" $range.max | int64)) }}
      {{- fail (printf "config.%s: must be at most %s" $path $range.max) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if ge (mul $config.raft.heartbeat_ms 2) (int64 $config.raft.election_timeout_ms) }}
  {{- fail "config.raft.heartbeat_ms: must be less than election_timeout_ms / 2" }}
{{- end }}
{{- with get $bytes "limits.inflight_bytes" }}
  {{- if lt . (get $bytes "limits.value_bytes" | mul 2) }}
    {{- fail "config.limits.inflight_bytes: must be at least twice limits.value_bytes" }}
  {{- end }}
{{- end }}
{{- with $config.tls }}
  {{- if not (and .cert_file .key_file .ca_file) }}
    {{- fail "config.tls: with insecure, it needs cert_file, key_file and ca_file" }}
  {{- end }}
  {{- if ne (empty .api_cert_file) (empty .api_key_file) }}
    {{- fail "config.tls.api_key_file: must be set together with tls.api_cert_file" }}
  {{- end }}
{{- end }}
{{- if and (hasKey $config "auth") (not $config.auth.root_token_file) }}
  {{- fail "config.auth: with insecure, it needs root_token_file" }}
{{- end }}
{{- range $name, $address := $chart.listen }}
  {{- $port := regexFind ":[0-9]+$" $address }}
  {{- if not (get $config.listen $name | hasSuffix $port) }}
    {{- fail (printf "config.listen.%s: must end with %s, the port of the Services" $name $port) }}
  {{- end }}
{{- end }}

{{- /* The kubelet kills a pod when its grace period ends, whatever the node has planned. */}}
{{- $graceMs := include "quorate.graceSeconds" . | mul 1000 }}
{{- if ge (dig "shutdown" "grace_ms" 0 $config | int64) $graceMs }}
  {{- fail "config.shutdown.grace_ms: must be less than terminationGracePeriodSeconds; raise that value instead" }}
{{- end }}
{{- if ge (dig "http" "unready_delay_ms" 0 $config | int64) $graceMs }}
  {{- fail "config.http.unready_delay_ms: must be less than terminationGracePeriodSeconds" }}
{{- end }}

{{- range .Values.env }}
  {{- if and (hasPrefix "QUORATE_" .name) (not (has .name $node.variables)) }}
    {{- fail (printf "env: %s is not a variable of Quorate" .name) }}
  {{- end }}
{{- end }}
