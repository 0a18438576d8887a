# shellcheck shell=bash disable=SC2154 # prelude.sh sets the variables
# The checks of start.sh. A member that fails one never becomes ready, so a rollout ends at its first pod.

has_own_data() { [ -d "$ZOO_DATA_DIR/version-2/ringkeeper" ]; }
has_file() { [ -n "$(find "$1/version-2" -maxdepth 1 -name "$2" 2>/dev/null)" ]; }

# Fails if the server would overlook data on its volumes. The image's entry point notices Bitnami's folder.
check_volumes() {
    ! has_own_data || return 0
    [[ $ZOO_DATA_DIR != */data/data || ! -d ${ZOO_DATA_DIR%/*}/version-2 ]] ||
        fail "${ZOO_DATA_DIR%/*}/version-2 has data that is not Bitnami's. Remove the value bitnami, or move that folder away."
    [[ ! -s $ZOO_DATA_DIR/myid || $(<"$ZOO_DATA_DIR/myid") = "$ZOO_MY_ID" ]] ||
        fail "this volume belongs to member $(<"$ZOO_DATA_DIR/myid"), but the pod is member $ZOO_MY_ID. The chart supports only minServerId=1."
    if has_file "$ZOO_DATA_DIR" 'snapshot.*' && ! has_file "$ZOO_DATA_LOG_DIR" 'log.*'; then
        fail "this volume has ZooKeeper's snapshot, but its log is missing. If ZooKeeper had a dataLogDir, set persistence.log.enabled=true." \
            "If it never had a client, install anew with bitnami=done and new claims."
    fi
    # One of several members fetches the data instead.
    if [[ -n ${RINGKEEPER_MIGRATE:-} && $replica_count = 1 ]] && ! has_file "$ZOO_DATA_DIR" 'snapshot.*'; then
        fail "the claim data-$POD_NAME has no data to take over. Set fullnameOverride as in Bitnami's release. For a new installation, set bitnami=done."
    fi
}

# Fails if the member list is not the one that the volume has had. Two lists could form two quorums.
check_member_list() {
    local fixed=$ZOO_DATA_DIR/fixed-member-list
    has_own_data || return 0
    if [ -s "$ZOO_DATA_DIR/first-member-list" ]; then
        [ -z "${ZOO_SERVERS:-}" ] || fail "the member list cannot become fixed again. Undo the change of scaling.enabled or bitnami."
    elif [ -s "$fixed" ]; then
        [ "$(<"$fixed")" = "$(fixed_list)" ] ||
            fail "the member list is fixed. Undo the change of replicaCount or scaling.enabled. The list is:"$'\n'"$(<"$fixed")"
    else
        [ -n "${ZOO_SERVERS:-}" ] || fail "this volume has had a fixed member list. Set scaling.enabled=false."
    fi
}

# Fails if this member could not hold the data although the others can. As the leader, it would refuse every create.
check_data_limit() {
    local own_mib id used=0 limit
    own_mib=$(own_data_limit_mib)
    ((own_mib > 0)) || return 0
    for id in $(seq "$replica_count"); do
        ((id != ZOO_MY_ID)) || continue
        limit=$(metric "$id" data_memory_limit_bytes)
        [ -n "$limit" ] || continue
        ((limit == 0 || limit > own_mib << 20)) || return 0
        used=$(metric "$id" data_memory_bytes)
        ((used <= own_mib << 20)) || break
    done
    ((used <= own_mib << 20)) ||
        fail "the data takes $((used >> 20)) MiB, but the new limit would be $own_mib MiB. Raise resources.limits.memory or" \
            "ringkeeper.dataMemoryMb again, or delete data."
}

# Prints the limit that the server would have. If the settings are invalid, it prints nothing, and the server reports that.
own_data_limit_mib() {
    # The settings may contain passwords.
    (umask 077 && : >/conf/limit.cfg)
    # shellcheck disable=SC2086 # one line for each word
    printf '%s\n' "dataDir=$ZOO_DATA_DIR" "initLimit=$ZOO_INIT_LIMIT" "syncLimit=$ZOO_SYNC_LIMIT" clientPort=2181 $ZOO_SERVERS $ZOO_CFG_EXTRA >/conf/limit.cfg
    # shellcheck disable=SC2086 # one word for each option
    ringkeeper check-config ${SERVER_JVMFLAGS:-} /conf/limit.cfg 2>/dev/null |
        sed -En 's/^ringkeeper\.dataMemoryMb=(([0-9]+) .*|auto .* auto is ([0-9]+) here)$/\2\3/p' || true
}

# Old volumes that the ensemble does not list may be a quorum of an earlier one. They therefore start one after the other: the server
# exits on another ensemble's data, so the next pod never starts.
wait_for_predecessor() {
    local voters previous=$((ZOO_MY_ID - 1))
    ((previous > 1)) && has_own_data || return 0
    voters=$(metric 1 quorum_size)
    ((voters > 0 && voters < previous)) || return 0
    echo "this pod has data, but is not a member. It starts once $(pod_of $previous) serves."
    until admin_get $previous /ready >/dev/null; do sleep 1; done
}
