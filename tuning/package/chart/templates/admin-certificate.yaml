{{- with $secret := include "ringkeeper.adminSecret" . -}}
{{- $name := include "ringkeeper.fullname" $ -}}
{{- $domain := include "ringkeeper.domain" $ -}}
{{- $hosts := list (print "*." $domain) -}}
{{- /* A wildcard needs two more labels. The short names belong to a list that is fixed. */ -}}
{{- if not (contains "." $domain) -}}
{{- $hosts = list -}}
{{- range until (int $.Values.replicaCount) }}{{ $hosts = append $hosts (printf "%s-%d.%s" $name . $domain) }}{{ end -}}
{{- end -}}

{{- /* Without a cluster, each rendering has a new certificate. That only makes the next backup wait until the members have it. */ -}}
{{- $existing := lookup "v1" "Secret" $.Release.Namespace $secret -}}
{{- $data := $existing.data -}}
{{- if ne (dig "metadata" "annotations" "ringkeeper/hosts" "" $existing) (join "," $hosts) -}}
{{- $days := 36500 -}}
{{- $authority := genCA (print $name " authority") $days -}}
{{- $certificate := genSignedCert $name nil $hosts $days $authority -}}
{{- $data = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $certificate.Cert) "tls.key" (b64enc $certificate.Key) -}}
{{- end -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "ringkeeper.labels" $ | nindent 4 }}
  annotations:
    ringkeeper/hosts: {{ join "," $hosts | quote }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
