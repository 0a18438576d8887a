# shellcheck shell=bash disable=SC2154 # prelude.sh and start.sh set the variables
# Restores the backup in /backup/$RESTORE_FROM to a member without data. A record on the volume lets the pod restart afterwards.

# shellcheck source=/dev/null
. /scripts/prelude.sh
# Lists are split at white space, and a * in them is literal.
set -f

readonly record=$ZOO_DATA_DIR/restored-at

[ "$(cat "$record" 2>/dev/null)" != "$RESTORE_FROM $RESTORE_AT" ] || exit 0
[ ! -e "$record" ] || fail "this volume has another restored state. To replace it, delete the StatefulSet and its claims, and repeat the helm command."
[ -d "/backup/$RESTORE_FROM" ] || fail "the claim has no backup of $RESTORE_FROM. Set restore.from to one of: $(ls -m --ignore=lost+found /backup)"

# shellcheck disable=SC2086 # one word for each option
ringkeeper restore ${SERVER_JVMFLAGS:-} --at "$RESTORE_AT" "/backup/$RESTORE_FROM" /conf/start.cfg

echo "$RESTORE_FROM $RESTORE_AT" >"$record"
sync "$record"
