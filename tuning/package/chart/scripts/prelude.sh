# shellcheck shell=bash disable=SC2154 # values.sh is generated
# What the other scripts share: the release's values, and the members' names. The checks are steps of `ringkeeper chart`.
set -euo pipefail

# shellcheck source=/dev/null
. "${BASH_SOURCE%/*}/values.sh"

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

chart() {
    ringkeeper help chart >/dev/null 2>&1 ||
        fail "the image is older than the chart. Set image.tag. Before a rollback to an earlier chart, scale to the count of that revision."
    ringkeeper chart --release "$release" "$@"
}

host_of() { echo "$name-$(($1 - 1)).$domain"; }

# addresses PREFIX PORT: prints the addresses of all members, separated by commas.
addresses() {
    local id
    for id in $(seq "$replica_count"); do echo "$1$(host_of "$id"):$2"; done | paste -s -d ,
}

# write_settings FILE: writes a zoo.cfg for the commands that run before the image's entry point.
write_settings() {
    # The settings may contain passwords.
    (umask 077 && : >"$1")
    # shellcheck disable=SC2086 # one line for each word
    printf '%s\n' "dataDir=$ZOO_DATA_DIR" "dataLogDir=$ZOO_DATA_LOG_DIR" "initLimit=$ZOO_INIT_LIMIT" "syncLimit=$ZOO_SYNC_LIMIT" \
        clientPort=2181 $ZOO_SERVERS $ZOO_CFG_EXTRA >"$1"
}

# Makes ringkeeper's commands connect to the Service as the super user, with TLS if the members offer it. Sets `port`.
# It needs the files that secrets.sh writes.
use_credentials() {
    port=2181
    [ ! -e /conf/super.auth ] || export RINGKEEPER_AUTH_FILE=/conf/super.auth
    if [ "$has_client_tls" = true ]; then
        port=2281
        export RINGKEEPER_TLS=/tls/client/ca.crt RINGKEEPER_TLS_KEY=/conf/client.pem
    fi
    export RINGKEEPER_CONNECT=$name.$namespace.svc:$port
}

# The member list has the namespace, so this pod would otherwise join or change the ensemble there.
[ "${POD_NAMESPACE:-$namespace}" = "$namespace" ] ||
    fail "this pod runs in the namespace $POD_NAMESPACE, but the chart was rendered for $namespace. Render it with --namespace $POD_NAMESPACE."
