{{- /*
Drains the pods that an upgrade or a rollback deletes.

A rollback runs the hook that was rendered with its target revision, and GitOps tools render without `lookup`. The Job
therefore finds the pods when it runs, from the ConfigMap that is about to be replaced. It contacts the cluster only if
a pod goes, so it cannot block a change that is meant to repair the cluster.
*/}}
{{- $name := include "quorate.name" . }}
{{- $wanted := include "quorate.pods" (list . .Values.firstOrdinal .Values.replicaCount) | splitList " " }}
{{- $hosts := list }}
{{- range $wanted }}
  {{- $hosts = append $hosts (print . "." (include "quorate.podDomain" $)) }}
{{- end }}

{{- $jobs := list (dict "suffix" "-drain-rollback" "hook" "pre-rollback") }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- /* After `kubectl scale`, the StatefulSet has more or fewer pods than the ConfigMap lists. */}}
  {{- $running := include "quorate.pods" (list $ (dig "ordinals" "start" 0 .spec) .spec.replicas) }}
  {{- $listed := lookup "v1" "ConfigMap" $.Release.Namespace $name | dig "data" "pods" "" }}
  {{- $leaving := print $running " " $listed | splitList " " | compact | uniq }}
  {{- range $wanted }}
    {{- $leaving = without $leaving . }}
  {{- end }}
  {{- if $leaving }}
    {{- /* The second run removes a pod that restarted, and so joined again, just before it was deleted. */}}
    {{- $jobs = append $jobs (dict "suffix" "-drain" "hook" "pre-upgrade,post-upgrade" "pods" $leaving) }}
  {{- end }}
{{- else }}
  {{- $jobs = append $jobs (dict "suffix" "-drain" "hook" "pre-upgrade") }}
{{- end }}

{{- range $jobs }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list $ .suffix) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The second attempt outlasts an election.
  backoffLimit: 1
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # These must not match the selectors of the Services and the disruption budget.
      labels:
        app.kubernetes.io/name: quorate-drain
        app.kubernetes.io/instance: {{ $.Release.Name | quote }}
    spec:
      {{- include "quorate.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: drain
          {{- include "quorate.container" $ | nindent 10 }}
          command:
            - sh
            - -c
            - |
              for pod in $PODS; do
                case " $WANTED " in *" $pod "*) ;; *) leaving="$leaving,$pod" ;; esac
              done
              [ -z "$leaving" ] || exec quorate nodes scale-down "${leaving#,}"
          env:
            - { name: WANTED, value: {{ join " " $wanted }} }
            {{- if .pods }}
            - { name: PODS, value: {{ join " " .pods }} }
            {{- else }}
            # Optional, because Argo CD also runs the hook before the installation.
            - { name: PODS, valueFrom: { configMapKeyRef: { name: {{ $name }}, key: pods, optional: true } } }
            {{- end }}
            {{- include "quorate.clientEnv" (prepend $hosts $) | nindent 12 }}
          resources:
            requests: { cpu: 50m, memory: 128Mi }
            limits: { memory: 512Mi }
          {{- if not $.Values.insecure }}
          volumeMounts:
            - { name: access, mountPath: /etc/quorate/access }
      {{- /* The Secrets may not exist before the change that the hook precedes. */}}
      {{- $volumes := include "quorate.accessVolume" $ | fromYamlArray }}
      {{- range (first $volumes).projected.sources }}
        {{- $_ := set .secret "optional" true }}
      {{- end }}
      volumes: {{ toJson $volumes }}
          {{- end }}
{{- end }}
