# shellcheck shell=bash disable=SC2154 source=/dev/null # prelude.sh sets the variables
# `helm test`: checks that every pod serves and is in the member list, and writes through the Service.

. /scripts/prelude.sh
. /scripts/secrets.sh
use_credentials

# The members do not wait for DNS, which can lack a new pod's name or address for half a minute.
readonly dns_seconds_max=60
until ringkeeper status --server "$(addresses "" "$port")" >/conf/status 2>&1; do
    ((SECONDS < dns_seconds_max)) || fail "not all members serve:"$'\n'"$(</conf/status)"
    sleep 1
done
cat /conf/status
chart check-leader

# A single server with a fixed list is standalone, and has no member list.
members=$(ringkeeper cli config | grep -c '^server\.') || members=1
[ "$members" = "$replica_count" ] || fail "the ensemble has $members members instead of $replica_count. Repeat the last helm upgrade."

# The znode is ephemeral, so it goes with the command's session.
ringkeeper cli create -e -s /helm-test-
