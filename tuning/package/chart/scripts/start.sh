# shellcheck shell=bash disable=SC2154 source=/dev/null # prelude.sh sets the variables
# Starts a member: checks that this is safe, adds what comes from Secrets to its settings, chooses its member list, and restores a
# backup if asked to. The pod's own template sets MEMBER_CHECKS and the stages, because /scripts changes before a rollout.

# A container's first process ignores the signals that it does not handle.
trap 'exit 143' TERM
. /scripts/prelude.sh
. /scripts/secrets.sh
# Lists are split at white space, and a * in them is literal.
set -f

# check STEP OPTION...: runs a step. The shell handles SIGTERM only while it waits for a background job.
check() {
    [ -n "${MEMBER_CHECKS:-}" ] || return 0
    chart "$@" --checks "$MEMBER_CHECKS" --id "$ZOO_MY_ID" --data-dir "$ZOO_DATA_DIR" --log-dir "$ZOO_DATA_LOG_DIR" &
    wait $!
}

# save FILE TEXT: replaces a file durably. An unchanged one is not written again, because the volume may be full.
save() {
    [ "$(cat "$1" 2>/dev/null)" != "$2" ] || return 0
    echo "$2" >"$1.new" && sync "$1.new" && mv "$1.new" "$1" && sync "${1%/*}"
}

# A volume keeps the list with which it first started. The server prefers the newer list in its data, but it would take a changed
# one for an operator's edit, which overrides that. Without data, the old list must go: it may have only this member.
choose_member_list() {
    local file=$ZOO_DATA_DIR/first-member-list id
    ((ZOO_MY_ID <= replica_count)) || fail "replicaCount is $replica_count, which leaves out this pod. Scale with helm upgrade, not kubectl scale."
    if [ ! -s "$file" ] || [ ! -d "$ZOO_DATA_DIR/version-2/ringkeeper" ]; then
        save "$file" "$(for id in $(seq "$replica_count"); do echo "server.$id=$(host_of "$id"):2888:3888"; done)"
    fi
    ZOO_SERVERS=$(<"$file")
    grep -qF "server.$ZOO_MY_ID=$(host_of "$ZOO_MY_ID"):" "$file" ||
        fail "this volume belongs to a pod with another name or namespace; see $file. To move data, restore a backup."
    export ZOO_SERVERS
}

# /conf survives a restart of the container. The entry point generates zoo.cfg only if it is missing.
rm -f /conf/zoo.cfg /conf/waiting
mkdir -p /conf/scripts
cp -L /scripts/{values,prelude,stop}.sh /conf/scripts
echo $$ >/conf/pid

check check-volume --fixed-list "${ZOO_SERVERS:-}"
mkdir -p "$ZOO_DATA_DIR"
[ -s "$ZOO_DATA_DIR/myid" ] || save "$ZOO_DATA_DIR/myid" "$ZOO_MY_ID"
[ ! -d /super ] || add_super_user
[ -n "${ZOO_SERVERS:-}" ] || choose_member_list
write_settings /conf/start.cfg

stages=(--tls-stage "${TLS_STAGE:-}" --sasl-stage "${SASL_STAGE:-}")
# shellcheck disable=SC2086 # one word for each option
check check-start "${stages[@]}" ${SERVER_JVMFLAGS:-} /conf/start.cfg
[ -z "${RESTORE_AT:-}" ] || bash /scripts/restore.sh

if [ "${MEMBER_CHECKS:-}" = true ]; then chart report --id "$ZOO_MY_ID" "${stages[@]}" --waiting-file /conf/waiting & fi
# The server checks its key stores for changes by itself.
if [ -d /tls ]; then while sleep 5; do combine_certificates || true; done & fi
exec /docker-entrypoint.sh ringkeeper server
