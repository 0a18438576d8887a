# shellcheck shell=bash disable=SC2154 # prelude.sh sets the variables
# Starts a member: adds what comes from Secrets to its settings, chooses its member list, and restores a backup if asked to.

# shellcheck source=/dev/null
. /scripts/prelude.sh
# Lists are split at white space, and a * in them is literal.
set -f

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
    if [[ ! -s $file || ! -d $ZOO_DATA_DIR/version-2/ringkeeper ]]; then
        member_list "$replica_count" >"$file.new"
        sync "$file.new"
        mv "$file.new" "$file"
        sync "$ZOO_DATA_DIR"
    fi
    ZOO_SERVERS=$(<"$file")
    grep -qF "server.$ZOO_MY_ID=$(host_of "$ZOO_MY_ID"):" "$file" ||
        fail "this volume belongs to a pod with another name or namespace; see $file. To move data, restore a backup."
    export ZOO_SERVERS
}

# Restores the backup once. A record on the volume lets the pod restart afterwards.
restore() {
    local record=$ZOO_DATA_DIR/restored-at
    [ "$(cat "$record" 2>/dev/null)" != "$RESTORE_FROM $RESTORE_AT" ] || return 0
    [ ! -e "$record" ] || fail "this volume has another restored state. To replace it, uninstall the release and delete its claims."
    [ -d "/backup/$RESTORE_FROM" ] || fail "the claim has no backup of $RESTORE_FROM. Set restore.from to one of: $(ls -m --ignore=lost+found /backup)"
    [ -s "$ZOO_DATA_DIR/myid" ] || echo "$ZOO_MY_ID" >"$ZOO_DATA_DIR/myid"
    # The settings may contain passwords.
    (umask 077 && : >/conf/restore.cfg)
    # shellcheck disable=SC2086 # one line for each word
    printf '%s\n' "dataDir=$ZOO_DATA_DIR" "dataLogDir=$ZOO_DATA_LOG_DIR" "initLimit=$ZOO_INIT_LIMIT" "syncLimit=$ZOO_SYNC_LIMIT" \
        clientPort=2181 $ZOO_SERVERS $ZOO_CFG_EXTRA >/conf/restore.cfg
    # shellcheck disable=SC2086 # one word for each option
    ringkeeper restore ${SERVER_JVMFLAGS:-} --at "$RESTORE_AT" "/backup/$RESTORE_FROM" /conf/restore.cfg
    echo "$RESTORE_FROM $RESTORE_AT" >"$record"
    sync "$record"
}

# The server checks its key stores for changes by itself.
follow_certificates() {
    while sleep 5; do combine_certificates || true; done
}

[ ! -d /super ] || add_super_user
[ -n "${ZOO_SERVERS:-}" ] || choose_member_list
[ -z "${RESTORE_AT:-}" ] || restore
if [ -d /tls ]; then follow_certificates & fi

# /conf survives a restart of the container. The entry point generates this file only if it is missing.
rm -f /conf/zoo.cfg
exec /docker-entrypoint.sh ringkeeper server
