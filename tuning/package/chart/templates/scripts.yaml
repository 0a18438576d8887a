{{- $hasOwnLogins := not (empty (include "ringkeeper.hasOwnLogins" .)) -}}
{{- /* A login file from a Secret lists the super user. Without TLS, a digest would send the password. */ -}}
{{- $needsSasl := and (ne .Values.sasl.existingSecret "") (eq .Values.tls.client.existingSecret "") -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ringkeeper.fullname" . }}-scripts
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringkeeper.labels" . | nindent 4 }}
data:
  # The pods do not restart when this changes, so scaling leaves the members running.
  values.sh: |
    name={{ include "ringkeeper.fullname" . }}
    namespace={{ .Release.Namespace }}
    domain={{ include "ringkeeper.domain" . }}
    replica_count={{ .Values.replicaCount }}
    has_client_tls={{ ne .Values.tls.client.existingSecret "" }}
    admin_certificate={{ include "ringkeeper.adminCertificate" . }}
    has_own_logins={{ $hasOwnLogins }}
    auth_scheme={{ ternary "sasl" "digest" (or .Values.sasl.required (not $hasOwnLogins) $needsSasl) }}
    is_restoring={{ not (empty (include "ringkeeper.isRestoring" .)) }}
    release={{ include "ringkeeper.release" . | squote }}
  {{- if include "ringkeeper.migration" . }}
  # Bitnami's ConfigMap has the same name. Its remaining pods start ZooKeeper through this key whenever their container restarts.
  setup.sh: |
    #!/bin/bash
    ZOO_SERVER_ID=$((${HOSTNAME##*-} + 1)) exec /entrypoint.sh /run.sh
  {{- end }}
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
