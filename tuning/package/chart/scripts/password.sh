# shellcheck shell=bash
# password.sh SECRET: gives the Secret a random password, unless it has one. The job contains this script.
set -euo pipefail

account=/var/run/secrets/kubernetes.io/serviceaccount
host=$KUBERNETES_SERVICE_HOST
[[ $host != *:* ]] || host="[$host]"
url=https://$host:$KUBERNETES_SERVICE_PORT/api/v1/namespaces/$POD_NAMESPACE/secrets/$1

# The node's users could read the token and the password in a command line. This folder is in memory, and belongs to the pod.
cd /dev/shm
echo "header = Authorization: Bearer $(<$account/token)" >wgetrc

request() {
    wget --config=wgetrc --no-verbose --no-proxy --tries=1 --timeout=20 --output-document=- --ca-certificate=$account/ca.crt \
        "$@" "$url?pretty=false"
}

secret=$(request)
[[ $secret != *'"data":{'*'"password":"'* ]] || exit 0

# With the version, the request fails if another job has been first.
version=$(sed -n 's/.*"resourceVersion":"\([^"]*\)".*/\1/p' <<<"$secret")
password=$(od -A n -N 24 -t x1 /dev/urandom | tr -d ' \n')
printf '{"metadata": {"resourceVersion": "%s"}, "stringData": {"password": "%s"}}' "$version" "$password" >patch.json
request --method=PATCH --header='Content-Type: application/merge-patch+json' --body-file=patch.json >/dev/null
echo "generated the password in the Secret $1"
