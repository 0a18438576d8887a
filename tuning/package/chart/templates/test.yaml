{{- $pod := include "ringkeeper.jobPod" (dict "root" . "arguments" (list "/scripts/test.sh")) | fromYaml -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "ringkeeper.fullname" . }}-test
  labels: {{- toYaml $pod.metadata.labels | nindent 4 }}
  annotations:
    helm.sh/hook: test
spec: {{- toYaml $pod.spec | nindent 2 }}
