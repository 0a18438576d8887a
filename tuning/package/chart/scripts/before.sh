# shellcheck shell=bash disable=SC2154 # values.sh is generated
# before.sh COUNT SECONDS HOSTS BITNAMI SCALES TLS_STAGE SASL_STAGE MEMORY: refuses an upgrade to these values if it is unsafe, and
# removes the members whose pods will go. HOSTS is a format for a pod's number, and MEMORY is LIMIT/DATA_LIMIT.
#
# The hook contains this script. /scripts is what the running release has installed: ours, Bitnami's, or nothing.
set -euo pipefail
count=$1 seconds=$2 hosts=$3 new_bitnami=$4 new_scales=$5 new_tls_stage=$6 new_sasl_stage=$7 new_memory=$8

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# shellcheck disable=SC2059 # it is a format
has_pod() { getent hosts "$(printf "$hosts" "$1")" >/dev/null; }

# await_members COUNT: waits while some pods serve and others do not. It is for pods that cannot delay their own stop.
# shellcheck disable=SC2059 # it is a format
await_members() {
    local number down
    while true; do
        down=()
        for number in $(seq 0 $(($1 - 1))); do
            [[ $(echo srvr | nc -w 2 "$(printf "$hosts" "$number")" 2181) = *'Mode: '* ]] || down+=("$number")
        done
        ((${#down[@]} > 0 && ${#down[@]} < $1)) || return 0
        ((SECONDS < seconds)) || fail "pod ${down[0]} does not serve, so replacing the others could cost the quorum. Start it first."
        sleep 1
    done
}

# With another count, a minority of ZooKeeper's members could become the whole ensemble, and lack the last writes.
check_takeover() {
    [ -n "$new_bitnami" ] || fail "this release runs Bitnami's chart. Set bitnami=takeover, so that the pods keep its data."
    [ "$new_bitnami" != 'done' ] || fail "the data has not been imported yet. Set bitnami=takeover."
    ! has_pod "$count" || fail "Bitnami's release has more than $count pods. Set replicaCount to their number."
    has_pod $((count - 1)) ||
        fail "Bitnami's release has no running pod $((count - 1)). Set replicaCount and clusterDomain as in that release, and start all its pods."
    await_members "$count"
}

# check_stage KIND OLD NEW: members can connect to each other only if their stages are at most one apart.
check_stage() {
    local stages=(disabled accepted used required) step
    local -A ranks=([disabled]=0 [accepted]=1 [used]=2 [required]=3)
    step=$((ranks[$3] - ranks[$2]))
    ((replica_count == 1 || step * step <= 1)) ||
        fail "members in the stages $2 and $3 of $1 cannot connect to each other. Upgrade with" \
            "$1.members.stage=${stages[ranks[$2] + (step > 0 ? 1 : -1)]} first."
}

if [ ! -e /scripts/values.sh ]; then
    if [ -e /scripts/setup.sh ] || { [ -n "$new_bitnami" ] && [ "$new_bitnami" != 'done' ] && has_pod 0; }; then check_takeover; fi
    exit 0
fi

# An earlier chart lacks these variables.
bitnami='' scales=$new_scales tls_stage=$new_tls_stage sasl_stage=$new_sasl_stage memory=$new_memory
# shellcheck source=/dev/null
. /scripts/values.sh
[ -e /scripts/stop.sh ] || await_members "$replica_count"

[ "${bitnami:+set}" = "${new_bitnami:+set}" ] || fail "the value bitnami selects the pods' names and folders. Keep it at \"$bitnami\"."
[[ $scales = false || $new_scales = true ]] || fail "the member list cannot become fixed again. Keep scaling.enabled=true and bitnami=\"$bitnami\"."
[[ $scales = "$new_scales" || -n $bitnami ]] || fail "scaling.enabled cannot change after the installation. Set it to $scales."
check_stage tls "$tls_stage" "$new_tls_stage"
check_stage sasl "$sasl_stage" "$new_sasl_stage"
if [[ $count = 1 && $memory != "$new_memory" ]]; then
    # Without purging, the size of this pod's folder does not lower the limit.
    ZOO_MY_ID=0 ZOO_DATA_DIR=/conf ZOO_SERVERS='' ZOO_CFG_EXTRA="autopurge.purgeInterval=0 ringkeeper.dataMemoryMb=${new_memory#*/}" \
        bash -c 'source /scripts/prelude.sh; source /scripts/checks.sh; check_data_limit'
fi

# An upgrade that does not scale must also work while the ensemble is down, because it may be the repair.
[ "$count" != "$replica_count" ] || exit 0
[ "$scales" = true ] || fail "the member list is fixed. Keep replicaCount=$replica_count. After a takeover, first upgrade with bitnami=done."
exec bash /scripts/scale.sh before "$count" "$seconds"
