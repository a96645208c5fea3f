{{- /* After 'helm upgrade --reuse-values' from a chart without the sync, the defaults in values.yaml are missing. */}}
{{- $sync := .Values.sync | default dict }}
{{- if $sync.enabled }}
{{- $name := printf "%s-sync" (include "muster.name" .) }}
{{- $role := printf "%s:%s" .Release.Namespace $name }}
{{- $secure := .Values.tls.secretName }}
{{- /* The name differs from that of the nodes, so that none of their selectors matches the sync. */}}
{{- $selector := dict "app.kubernetes.io/name" "muster-sync" "app.kubernetes.io/instance" .Release.Name }}
{{- $labels := merge (dict) $selector (include "muster.labels" . | fromYaml) }}
{{- if and $secure (not $sync.tokenSecretName) }}
  {{- fail "The sync requires a Muster token. Set sync.tokenSecretName; see docs/guides/kubernetes.md." }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels:
    {{- toYaml $labels | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $role }}
  labels:
    {{- toYaml $labels | nindent 4 }}
rules:
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $role }}
  labels:
    {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
# Prometheus finds the sync by this name, also while it fails.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- toYaml $selector | nindent 4 }}
  ports:
    - {name: metrics, port: 7390, targetPort: metrics}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  # The copies last 15 minutes without a sync, which is enough to replace its pod.
  replicas: 1
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (dict) $selector .Values.podLabels | toYaml | nindent 8 }}
      {{- with $sync.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "muster.podSettings" . | nindent 6 }}
      containers:
        - name: sync
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - sync
            - kubernetes
            - {{ $sync.name | default "local" | quote }}
            - --addr={{ include "muster.scheme" . }}://{{ include "muster.name" . }}.{{ .Release.Namespace }}.svc:7300
            - --metrics-addr=:7390
            {{- if $secure }}
            - --ca-file=/etc/muster/client/ca.crt
            - --token-file=/etc/muster/client/token
            {{- end }}
            {{- range $sync.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 7390}
          readinessProbe:
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 2
          {{- with $sync.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      {{- if $secure }}
          volumeMounts:
            - {name: client, mountPath: /etc/muster/client, readOnly: true}
      volumes:
        - name: client
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ quote .Values.tls.secretName }}
                  items: [{key: ca.crt, path: ca.crt}]
              - secret:
                  name: {{ quote $sync.tokenSecretName }}
                  items: [{key: token, path: token}]
      {{- end }}
{{- end }}
