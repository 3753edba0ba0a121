{{- /* Generated once. An upgrade reads them back, and like the volumes they outlive the release. */}}
{{- if not (or .Values.insecure .Values.tls.caSecret .Values.tls.nodeSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "-ca") | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
type: kubernetes.io/tls
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (include "quorate.caSecret" .) }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $ca := genCAWithKey (print (include "quorate.name" .) " CA") 3650 (genPrivateKey "ecdsa") }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
  {{- end }}
{{- end }}
{{- if not (or .Values.insecure .Values.auth.tokenSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "-tokens") | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- /* The Secret of an older chart lacks backup.token. */}}
  {{- $tokens := (lookup "v1" "Secret" .Release.Namespace (include "quorate.tokenSecret" .)).data | default dict }}
  {{- range list "backup.token" "monitor.token" "root.token" }}
    {{- if not (hasKey $tokens .) }}
      {{- $_ := set $tokens . (randAlphaNum 43 | b64enc) }}
    {{- end }}
  {{- end }}
  {{- toYaml $tokens | nindent 2 }}
{{- end }}
