# shellcheck shell=bash disable=SC2154 # prelude.sh sets the variables
# Starts a member: checks that this is safe, adds what comes from Secrets to its settings, chooses its member list, and restores a
# backup if asked to.

# A container's first process ignores the signals that it does not handle.
trap 'exit 143' TERM
# shellcheck source=/dev/null
. /scripts/prelude.sh
# shellcheck source=/dev/null
. /scripts/checks.sh
# Lists are split at white space, and a * in them is literal.
set -f

# The default of CoreDNS.
readonly dns_cache_seconds=30

# save FILE TEXT: replaces a file durably. An unchanged one is not written again, because the volume may be full.
save() {
    [ "$(cat "$1" 2>/dev/null)" != "$2" ] || return 0
    echo "$2" >"$1.new" && sync "$1.new" && mv "$1.new" "$1" && sync "${1%/*}"
}

add_super_user() {
    local digest escaped
    digest=$(printf 'super:%s' "$password" | sha1sum | cut -c 1-40 | tr a-f A-F | basenc --base16 -d | base64)
    ZOO_CFG_EXTRA="superDigest=super:$digest $ZOO_CFG_EXTRA"
    [ -d /sasl ] || return 0
    escaped=$(printf %s "$password" | sed 's/\\/\\\\/g; s/ /\\u0020/g; s/\t/\\t/g')
    ZOO_CFG_EXTRA="SASLAuthenticationProvider.superPassword=$escaped $ZOO_CFG_EXTRA"
}

# A volume keeps the list with which it first started. The server prefers the newer list in its data, but it would take a changed
# one for an operator's edit, which overrides that. Without data, the old list must go: it may have only this member.
choose_member_list() {
    local file=$ZOO_DATA_DIR/first-member-list
    ((ZOO_MY_ID <= replica_count)) || fail "replicaCount is $replica_count, which leaves out this pod. Scale with helm upgrade, not kubectl scale."
    if [ ! -s "$file" ] || ! has_own_data; then save "$file" "$(member_list "$replica_count")"; fi
    ZOO_SERVERS=$(<"$file")
    grep -qF "server.$ZOO_MY_ID=$(host_of "$ZOO_MY_ID"):" "$file" ||
        fail "this volume belongs to a pod with another name or namespace; see $file. To move data, restore a backup."
    export ZOO_SERVERS
}

# Prints the fixed list, or the one that it would be, without client ports.
fixed_list() {
    # shellcheck disable=SC2086 # one line for each word
    printf '%s\n' ${ZOO_SERVERS:-$(member_list "$replica_count")} | sed 's/;.*//'
}

# The server checks its key stores for changes by itself.
follow_certificates() {
    while sleep 5; do combine_certificates || true; done
}

# Delays an import. ZooKeeper finds this pod only through DNS, and the next pod is replaced as soon as this one is ready.
wait_for_dns() {
    ((ZOO_MY_ID > 1)) && has_file "$ZOO_DATA_DIR" 'snapshot.*' || return 0
    ! has_file "$ZOO_DATA_LOG_DIR" '*.ringkeeper-has-newer-data' || return 0
    echo "waiting for $dns_cache_seconds seconds, until ZooKeeper can find this pod's new address"
    sleep $dns_cache_seconds
}

mkdir -p /conf/scripts
cp -L /scripts/{values,prelude,stop}.sh /conf/scripts

check_volumes
[ "${MEMBER_CHECKS:-}" != true ] || check_member_list
mkdir -p "$ZOO_DATA_DIR"
[ -s "$ZOO_DATA_DIR/myid" ] || save "$ZOO_DATA_DIR/myid" "$ZOO_MY_ID"

[ ! -d /super ] || add_super_user
if [ -n "${ZOO_SERVERS:-}" ]; then
    # A member must also start on a full volume.
    save "$ZOO_DATA_DIR/fixed-member-list" "$(fixed_list)" || true
else
    choose_member_list
fi
if [ "${MEMBER_CHECKS:-}" = true ]; then
    check_data_limit
    wait_for_predecessor
fi
[ "${RINGKEEPER_MIGRATE:-}" != from-zookeeper ] || wait_for_dns
[ -z "${RESTORE_AT:-}" ] || bash /scripts/restore.sh
if [ -d /tls ]; then follow_certificates & fi

# /conf survives a restart of the container. The entry point generates this file only if it is missing.
rm -f /conf/zoo.cfg
exec /docker-entrypoint.sh ringkeeper server
