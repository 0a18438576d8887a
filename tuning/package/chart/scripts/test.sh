# shellcheck shell=bash disable=SC2154 # prelude.sh sets the variables
# `helm test`: checks that every pod serves and is in the member list, and writes through the Service.

# shellcheck source=/dev/null
. /scripts/prelude.sh
use_credentials

ringkeeper status --server "$(addresses "$replica_count" "" "$port")"
check_single_leader

# A single server with a fixed list is standalone, and has no member list.
members=$(ringkeeper cli config | grep -c '^server\.') || members=1
[ "$members" = "$replica_count" ] || fail "the ensemble has $members members instead of $replica_count. Repeat the last helm upgrade."

# The znode is ephemeral, so it goes with the command's session.
ringkeeper cli create -e -s /helm-test-
