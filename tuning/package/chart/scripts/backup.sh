# shellcheck shell=bash disable=SC2154 source=/dev/null # prelude.sh sets the variables
# backup.sh KEEP claim|remote: continues the release's backup over HTTPS, from any member that serves, and verifies it.
# A restored copy may share the claim.

. /scripts/prelude.sh
. /scripts/secrets.sh
keep=$1 destination=$2

# A member can take two minutes to load a new certificate.
readonly wait_seconds_max=150
readonly authority=/tls/$admin_certificate/ca.crt
servers=$(addresses https:// 8080)

has_ready_member() {
    local server
    for server in ${servers//,/ }; do
        wget --quiet --no-hsts --tries=1 --timeout=5 --ca-certificate="$authority" --output-document=/dev/null "$server/ready" && return
    done
}

# The backup runs only once, because a second run would not report the gap or the damage that the first has found.
# If the wait is in vain, the backup reports the reason.
until has_ready_member || ((SECONDS >= wait_seconds_max)); do sleep 2; done
status=0
ringkeeper backup --keep "$keep" --auth-file /conf/super.auth --tls "$authority" --server "$servers" "/backup/$name" || status=$?

ringkeeper verify "/backup/$name"

# A backup with a gap still has the newest states, so remote.sh uploads it before it fails.
[ "$destination" = remote ] || exit "$status"
echo "$status" >/backup/.status
