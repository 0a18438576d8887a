# shellcheck shell=bash disable=SC2154 source=/dev/null # prelude.sh sets the variables
# scale.sh before|after COUNT SECONDS: changes the member list to the first COUNT pods. `before` runs with the old values.sh.

. /scripts/prelude.sh

# An upgrade that does not scale must also work while the ensemble is down, because it may be the repair.
[[ $1 = after || $2 != "$replica_count" ]] || exit 0

. /scripts/secrets.sh
use_credentials
chart scale "$@"
