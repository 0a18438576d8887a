# shellcheck shell=bash disable=SC2154 # values.sh is generated
# What the other scripts share: the release's values, the members' names, and the credentials in /conf.
set -euo pipefail

# shellcheck source=/dev/null
. "${BASH_SOURCE%/*}/values.sh"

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

# admin_get ID PATH: prints a public page of a member's admin port. An old address from DNS does not answer at all.
admin_get() {
    local host
    host=$(host_of "$1")
    [ "$1" != "${ZOO_MY_ID:-}" ] || host=127.0.0.1
    wget --quiet --no-proxy --tries=1 --dns-timeout=2 --connect-timeout=1 --read-timeout=5 --output-document=- "http://$host:8080$2"
}

# metric ID NAME: prints a whole number from a member's metrics, or nothing if that member does not report it.
metric() { admin_get "$1" /metrics | awk -v name="$2" '$1 == name { printf "%.0f\n", $2 }' || true; }

# read_text FILE: prints a Secret's file as UTF-8, without the byte order mark and the carriage returns of a Windows editor.
read_text() {
    case $(od -A n -N 2 -t x1 "$1") in
    ' ff fe' | ' fe ff') iconv -f UTF-16 -t UTF-8 "$1" ;;
    *) cat "$1" ;;
    esac | LC_ALL=C sed '1s/^\xEF\xBB\xBF//; s/\r*$//' | awk 1
}

# Writes each Secret's key and certificate into one file, as the server expects them, unless that file is current.
combine_certificates() {
    local kind version combined
    for kind in client members admin; do
        [ -e /tls/$kind/tls.key ] || continue
        # Kubernetes replaces this link to change both files at once.
        version=$(readlink -f /tls/$kind/..data)
        combined=$(read_text "$version/tls.key" && read_text "$version/tls.crt") || return 1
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

# The member list has the namespace, so this pod would otherwise join or change the ensemble there.
[ "${POD_NAMESPACE:-$namespace}" = "$namespace" ] ||
    fail "this pod runs in the namespace $POD_NAMESPACE, but the chart was rendered for $namespace. Render it with --namespace $POD_NAMESPACE."

for secret in /tls/client /tls/members; do
    for key in tls.crt tls.key ca.crt; do
        [[ ! -d $secret || -s $secret/$key ]] || fail "the Secret in tls.${secret##*/}.existingSecret needs the key $key"
    done
done
combine_certificates

if [ -d /super ]; then
    [ -s /super/password ] || fail "the Secret in superUser.existingSecret needs the key password"
    password=$(read_text /super/password | tr '\0' '\r')
    # The server accepts any digest password, so the commands would silently act as another user.
    if [[ -z $password || $password = *[$'\r\n']* || $password = *[[:space:]] ]] || ! iconv -f UTF-8 -t UTF-8 <<<"$password" >/dev/null; then
        fail "the password in superUser.existingSecret must be one line of UTF-8 text that does not end with white space"
    fi
    (umask 077 && printf '%s\n' "$auth_scheme:super:$password" >/conf/super.auth)
fi
