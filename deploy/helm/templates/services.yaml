apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: api, port: 7001, appProtocol: {{ include "quorate.scheme" . }} }
    {{- if include "quorate.hasRedis" . }}
    - { name: redis, port: 7201, appProtocol: tcp }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-pods") | nindent 2 }}
    app.kubernetes.io/component: pods
spec:
  clusterIP: None
  # The pods must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: api, port: 7001, appProtocol: {{ include "quorate.scheme" . }} }
    {{- if include "quorate.hasRedis" . }}
    - { name: redis, port: 7201, appProtocol: tcp }
    {{- end }}
    - { name: peer, port: 7101 }
