{{- $name := include "muster.name" . }}
{{- $scheme := include "muster.scheme" . | upper }}
{{- $tls := .Values.tls }}
{{- if and (not $tls.secretName) (not .Values.insecure) }}
  {{- fail (print "Muster requires TLS certificates. Create them with 'muster tls init', store them in a Secret, and set tls.secretName; "
    "see docs/guides/kubernetes.md. To run without TLS or tokens, set insecure=true.") }}
{{- end }}
{{- if and $tls.secretName .Values.insecure }}
  {{- fail "tls.secretName and insecure=true are mutually exclusive. Remove one of them." }}
{{- end }}

{{- range $role, $count := dict "voter" .Values.voters "replica" .Values.readReplicas }}
{{- if $count }}
{{- $voter := eq $role "voter" }}
{{- $selector := printf "%s\napp.kubernetes.io/component: %s" (include "muster.selector" $) $role }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}{{ if not $voter }}-replica{{ end }}
  labels:
    {{- include "muster.labels" $ | nindent 4 }}
spec:
  replicas: {{ $count }}
  serviceName: {{ $name }}-nodes
  # No node becomes ready before a majority runs.
  podManagementPolicy: Parallel
  {{- if not $voter }}
  # A read replica has only a copy of the data. After its removal from the cluster, it could not join again with its old volume.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Delete}
  {{- end }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (fromYaml $selector) $.Values.podLabels | toYaml | nindent 8 }}
      {{- with $.Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30 # A node stops within 20 s.
      {{- include "muster.podSettings" $ | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- if and $voter $.Values.oneVoterPerMachine }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- $selector | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- $selector | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- $selector | nindent 14 }}
      containers:
        - name: muster
          image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag | default $.Chart.AppVersion }}"
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args:
            - server
            - --node-id=$(POD_NAME)
            # The root of a volume belongs to root, and is open to a group.
            - --data-dir=/var/lib/muster/data
            # kubectl port-forward connects to the loopback interface.
            - --http-addr=:7300
            # The nodes advertise IP addresses, because the name of a restarted pod has its old address until DNS caches expire.
            - --advertise-http=[$(POD_IP)]:7300
            - --peer-addr=[$(POD_IP)]:7301
            - --gossip-addr=[$(POD_IP)]:7302
            - --dns-addr=[$(POD_IP)]:7303
            - --join={{ $name }}-nodes:7302
            - {{ if $voter }}--bootstrap-expect={{ $count }}{{ else }}--nonvoter{{ end }}
            - {{ if $tls.secretName }}--tls-dir=/etc/muster/tls{{ else }}--insecure{{ end }}
            {{- range $.Values.public }}
            - {{ printf "--public=%s" . | quote }}
            {{- end }}
            {{- range $.Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- with $.Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: api, containerPort: 7300}
            - {name: peer, containerPort: 7301}
            - {name: gossip-tcp, containerPort: 7302}
            - {name: gossip-udp, containerPort: 7302, protocol: UDP}
            - {name: dns-tcp, containerPort: 7303}
            - {name: dns-udp, containerPort: 7303, protocol: UDP}
          # /healthz does not depend on a leader. A node has 10 minutes to load its state.
          startupProbe:
            httpGet: {path: /healthz, port: api, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: api, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A node becomes ready when it has caught up and has its vote. It stays ready without a leader, so the Services keep it for reads.
          readinessProbe:
            httpGet: {path: "/readyz?without_leader=true", port: api, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            # The Services send new connections to a deleted pod until all machines know of the deletion.
            preStop: {sleep: {seconds: 3}}
          resources:
            {{- toYaml $.Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/muster}
            {{- if $tls.secretName }}
            - {name: tls, mountPath: /etc/muster/tls, readOnly: true}
            {{- end }}
      {{- if $tls.secretName }}
      volumes:
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ quote $tls.secretName }}
                  items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
              - secret:
                  name: {{ $tls.gossipSecretName | default $tls.secretName | quote }}
                  items: [{key: gossip.keys, path: gossip.keys}]
              - secret:
                  name: {{ $tls.servicesSecretName | default $tls.secretName | quote }}
                  items: [{key: services.crt, path: services.crt}, {key: services.key, path: services.key}]
                  optional: {{ not $tls.servicesSecretName }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $.Values.storage.size }}}
{{- end }}
{{- end }}
