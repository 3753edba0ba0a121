{{- if include "quorate.readsNode" . }}
{{- $account := print (include "quorate.name" .) "-zone" }}
{{- /* Cluster roles have no namespace, and releases in two namespaces may have the same name. */}}
{{- $role := print $account "." .Release.Namespace }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.metadata" (list . "-zone") | nindent 2 }}
automountServiceAccountToken: false
{{- /* The pods would otherwise lose access to a registry that is set up for the whole namespace. */}}
{{- with (lookup "v1" "ServiceAccount" .Release.Namespace "default").imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels:
    {{- include "quorate.selector" . | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels:
    {{- include "quorate.selector" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
