# shellcheck shell=bash disable=SC2154 # values.sh is generated
# What the other scripts share: the release's values, the members' names, and the credentials in /conf.
set -euo pipefail

# shellcheck source=/dev/null
. /scripts/values.sh

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

pod_of() { echo "$name-$(($1 - 1))"; }
host_of() { echo "$(pod_of "$1").$domain"; }

# member_list COUNT: prints the lines of the first COUNT members. They have no client ports, so those can change without the list.
member_list() {
    local id
    for id in $(seq "$1"); do echo "server.$id=$(host_of "$id"):2888:3888"; done
}

# addresses COUNT PREFIX PORT: prints the addresses of the first COUNT members, separated by commas.
addresses() {
    local id
    for id in $(seq "$1"); do echo "$2$(host_of "$id"):$3"; done | paste -s -d ,
}

# Writes each Secret's key and certificate into one file, as the server expects them, unless that file is current.
combine_certificates() {
    local kind version combined
    for kind in client members; do
        [ -d /tls/$kind ] || continue
        # Kubernetes replaces this link to change both files at once.
        version=$(readlink -f /tls/$kind/..data)
        combined=$(awk 1 "$version/tls.key" "$version/tls.crt") || return 1
        [ "$combined" != "$(cat /conf/$kind.pem 2>/dev/null)" ] || continue
        (umask 077 && printf '%s\n' "$combined" >/conf/$kind.new) && mv /conf/$kind.new /conf/$kind.pem
    done
}

# Makes ringkeeper's commands connect to the Service as the super user, with TLS if the members offer it. Sets `port`.
use_credentials() {
    port=2181
    [ ! -e /conf/super.auth ] || export RINGKEEPER_AUTH_FILE=/conf/super.auth
    if [ "$has_client_tls" = true ]; then
        port=2281
        export RINGKEEPER_TLS=/tls/client/ca.crt RINGKEEPER_TLS_KEY=/conf/client.pem
    fi
    export RINGKEEPER_CONNECT=$name.$namespace.svc:$port
}

# Fails if the pods have two leaders, as when old volumes are a majority of an earlier ensemble. It needs `use_credentials`.
check_single_leader() {
    local states
    states=$(ringkeeper status --json --server "$(addresses "$replica_count" "" "$port")" 2>/dev/null) || true
    [ "$(grep -c '"mode":"leader"' <<<"$states")" -le 1 ] ||
        fail "the pods form two ensembles, because some have the volumes of an earlier one. Delete the claims and the pods of the unwanted one at once."$'\n'"$states"
}

for secret in /tls/client /tls/members; do
    for key in tls.crt tls.key ca.crt; do
        [[ ! -d $secret || -s $secret/$key ]] || fail "the Secret in tls.${secret##*/}.existingSecret needs the key $key"
    done
done
combine_certificates

if [ -d /super ]; then
    password=$(cat /super/password 2>/dev/null) || true
    [ -n "$password" ] || fail "the Secret in superUser.existingSecret needs the key password"
    (umask 077 && printf '%s\n' "$auth_scheme:super:$password" >/conf/super.auth)
fi
