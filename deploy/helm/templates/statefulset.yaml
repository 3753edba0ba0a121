{{- $name := include "quorate.name" . }}
{{- $podHost := print "$(QUORATE_ID)." (include "quorate.podDomain" .) }}
{{- $scheme := include "quorate.scheme" . | upper }}
{{- $issuesCertificate := not (or .Values.insecure .Values.tls.nodeSecret) }}
{{- $graceSeconds := include "quorate.graceSeconds" . | int }}
{{- /* `helm upgrade --reuse-values` from an older chart has neither value. */}}
{{- $waitsForMembers := hasKey .Values "waitForMembers" | ternary .Values.waitForMembers true }}
{{- $rebuildSeconds := hasKey .Values "rebuildAfterSeconds" | ternary .Values.rebuildAfterSeconds 300 }}
{{- /* YAML reads an unquoted `off` as false. */}}
{{- $autoSplit := .Values.bootstrap.autoSplit | default "off" }}
{{- $defaults := (.Values.config).defaults | default dict }}
{{- $shutdown := (.Values.config).shutdown | default dict }}
{{- $preStopSeconds := 5 }}
{{- $readsNode := include "quorate.readsNode" . }}
{{- $zoneFile := "/var/lib/quorate/kubernetes-zone" }}
{{- /* The scheduler ignores all preferred spread constraints on a node that lacks one of their keys, such as the zone. */}}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- if and (get (.Values.topologySpread | default dict) "kubernetes.io/hostname") (not (hasKey $affinity "podAntiAffinity")) }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "quorate.selector" . | fromYaml)) }}
  {{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term))) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name }}-pods
  replicas: {{ .Values.replicaCount }}
  ordinals: { start: {{ .Values.firstOrdinal }} }
  # No pod becomes ready alone, and OrderedReady would not recreate a pod while an earlier one is down. A rollout still
  # deletes one pod at a time, but may ignore the pods that it has not reached; see waitForMembers in values.yaml.
  podManagementPolicy: Parallel
  # Ends a rollout at a pod that crashes soon after its start. Older controllers ignore this with Parallel, so it is the
  # startup probe that lets a pod catch up before the next one stops.
  minReadySeconds: 15
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  # Nothing in the template depends on the number of pods, so scaling restarts none.
  template:
    metadata:
      labels:
        {{- merge (include "quorate.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ print (include "quorate.settings" .) (toJson .Values.config) | sha256sum | quote }}
        kubectl.kubernetes.io/default-container: quorate
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ $graceSeconds }}
      priorityClassName: {{ .Values.priorityClassName | quote }}
      affinity: {{ toJson $affinity }}
      topologySpreadConstraints:
        {{- range $key, $action := .Values.topologySpread }}
        - topologyKey: {{ $key }}
          whenUnsatisfiable: {{ $action }}
          maxSkew: 1
          labelSelector:
            matchLabels:
              {{- include "quorate.selector" $ | nindent 14 }}
        {{- end }}
      {{- if $readsNode }}
      serviceAccountName: {{ $name }}-zone
      # Kubernetes would fill in this alias itself. A rollback would then leave it behind, naming a deleted account.
      serviceAccount: {{ $name }}-zone
      {{- end }}
      {{- if or $readsNode $issuesCertificate }}
      initContainers:
      {{- end }}
      {{- if $readsNode }}
        # Only this container has a token for the API server.
        - name: zone
          {{- include "quorate.container" . | nindent 10 }}
          command: [node, --input-type=module, --eval, {{ .Files.Get "read-zone.mjs" | toJson }}]
          env:
            - { name: HOST_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: NODE_EXTRA_CA_CERTS, value: /etc/quorate/kube-api/ca.crt }
            - { name: TOKEN_FILE, value: /etc/quorate/kube-api/token }
            - { name: ZONE_FILE, value: {{ $zoneFile }} }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: kube-api, mountPath: /etc/quorate/kube-api }
      {{- end }}
      {{- if $issuesCertificate }}
      {{- $service := include "quorate.serviceHost" . }}
      {{- $hosts := list $podHost $name (trimSuffix ".svc" $service) $service (print $service "." .Values.clusterDomain) }}
        # Gives each new pod its own key and certificate. Only this container sees the CA's key.
        - name: certificate
          {{- include "quorate.container" . | nindent 10 }}
          args:
            - certs
            - create
            - --dir=/etc/quorate/certs
            - --nodes=$(QUORATE_ID)
            - {{ concat $hosts .Values.tls.extraHosts | join "," | print "--hosts=" | quote }}
          env:
            - { name: QUORATE_ID, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: certs, mountPath: /etc/quorate/certs }
            - { name: ca, mountPath: /etc/quorate/certs/ca.crt, subPath: tls.crt }
            - { name: ca, mountPath: /etc/quorate/certs/ca.key, subPath: tls.key }
      {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          {{- if $readsNode }}
          # Fills in the zone, unless the pod's own label or `env` has set it.
          command:
            - sh
            - -c
            - |
              case $QUORATE_LABELS in *zone=) QUORATE_LABELS=$QUORATE_LABELS`cat {{ $zoneFile }} 2> /dev/null` ;; esac
              exec quorate "$@"
            - sh
          {{- end }}
          args: [node]
          env:
            - { name: ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
            - { name: HOST_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: QUORATE_ID, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: QUORATE_CONFIG, value: /etc/quorate/config/node.yaml }
            - { name: QUORATE_ADVERTISE_HTTP, value: "{{ $podHost }}:7001" }
            - { name: QUORATE_ADVERTISE_PEER, value: "{{ $podHost }}:7101" }
            - { name: QUORATE_LABELS, value: "host=$(HOST_NAME),zone=$(ZONE)" }
            # Not in the ConfigMap: during an upgrade, pods of the previous version read it and reject unknown settings.
            {{- if ne (.Values.workers | default 1 | toString) "1" }}
            - { name: QUORATE_WORKERS, value: "{{ .Values.workers }}" }
            {{- end }}
            {{- if not (hasKey $shutdown "grace_ms") }}
            - { name: QUORATE_SHUTDOWN_GRACE_MS, value: "{{ sub $graceSeconds $preStopSeconds | mul 1000 }}" }
            {{- end }}
            {{- if and $waitsForMembers (not (hasKey $shutdown "wait_for_members")) }}
            - { name: QUORATE_SHUTDOWN_WAIT_FOR_MEMBERS, value: "true" }
            {{- end }}
            {{- if not (hasKey $defaults "rebuild_after_ms") }}
            - { name: QUORATE_DEFAULTS_REBUILD_AFTER_MS, value: "{{ mul $rebuildSeconds 1000 }}" }
            {{- end }}
            {{- if not (or (eq $autoSplit "off") $defaults.auto_split) }}
            - { name: QUORATE_DEFAULTS_AUTO_SPLIT, value: "{{ $autoSplit }}" }
            {{- end }}
            {{- /* A user's own Secret needs this token only for backups. */}}
            {{- if and (not .Values.insecure) (or .Values.backup.enabled (not .Values.auth.tokenSecret)) }}
            - { name: QUORATE_AUTH_BACKUP_TOKEN_FILE, value: /etc/quorate/access/backup.token }
            {{- end }}
            {{- include "quorate.clientEnv" (list . "localhost") | nindent 12 }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: api, containerPort: 7001 }
            - { name: peer, containerPort: 7101 }
            {{- if include "quorate.hasRedis" . }}
            - { name: redis, containerPort: 7201 }
            {{- end }}
          # Holds back rollouts and evictions until the pod's replicas are complete and know their leaders. It never
          # gives up, because a restart would neither restore a majority nor speed up a rebuild.
          startupProbe:
            httpGet: { path: /readyz, port: api, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 100000000
          # With plain /readyz, one shard without a leader would take all of its pods out of the Service.
          readinessProbe:
            httpGet: { path: "/readyz?serving", port: api, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 5
            # The Service must drop an unready pod within http.unready_delay_ms.
            failureThreshold: 2
          livenessProbe:
            httpGet: { path: /livez, port: api, scheme: {{ $scheme }} }
            timeoutSeconds: 10
            failureThreshold: 6
            # A node that hangs does not react to SIGTERM, and would otherwise be left alone for the pod's grace period.
            terminationGracePeriodSeconds: 30
          lifecycle:
            # Keeps serving until the Service has stopped sending new connections.
            preStop: { exec: { command: [sleep, "{{ $preStopSeconds }}"] } }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: config, mountPath: /etc/quorate/config }
            {{- if not .Values.insecure }}
            - { name: access, mountPath: /etc/quorate/access }
            - { name: certs, mountPath: /etc/quorate/certs, readOnly: true }
            {{- end }}
      volumes:
        {{- if $readsNode }}
        - name: kube-api
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt }
        {{- end }}
        - { name: config, configMap: { name: {{ $name }} } }
        {{- if not .Values.insecure }}
        {{- include "quorate.accessVolume" . | nindent 8 }}
        {{- if $issuesCertificate }}
        - { name: ca, secret: { secretName: {{ include "quorate.caSecret" . }}, defaultMode: 0440 } }
        - { name: certs, emptyDir: { medium: Memory } }
        {{- else }}
        - { name: certs, secret: { secretName: {{ .Values.tls.nodeSecret }}, defaultMode: 0440 } }
        {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.persistence.size }} }
