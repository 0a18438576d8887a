# shellcheck shell=bash disable=SC2154 # prelude.sh sets the variables
# stop.sh WAIT DELAY SHUTDOWN: delays the stop of a member, by up to WAIT seconds until the others are a quorum, and then by DELAY
# seconds for the Service. Kubernetes itself replaces the next pod of a rollout even if another one is down.
#
# It runs from a copy in /conf, because the chart that comes next may replace /scripts.

ZOO_MY_ID=$((${POD_NAME##*-} + 1))
# shellcheck source=/dev/null
. /conf/scripts/prelude.sh
use_credentials

# A member that waits reports that on this port.
readonly waiting_port=2889

report_waiting() {
    while echo waiting | nc -N -l "$POD_NAME" $waiting_port; do :; done
}

is_another_waiting() {
    local id
    for id in $(seq "$voters"); do
        ((id != ZOO_MY_ID)) && [ "$(nc -d -w 1 "$(host_of "$id")" $waiting_port 2>/dev/null)" = waiting ] && return 0
    done
    return 1
}

# Prints how many of the other voters serve, going by their names. DNS can have an old address for half a minute.
count_serving() {
    local others
    others=$(addresses "$voters" "" "$port" | tr , '\n' | grep -vF "$(host_of "$ZOO_MY_ID"):" | paste -s -d ,)
    ringkeeper status --json --server "$others" 2>/dev/null | grep -cE '"mode":"(leader|follower)"' || true
}

# Prints the same number as the leader knows it, which needs only the leader's name. New pods follow before they vote.
# shellcheck disable=SC2016 # awk expands them
count_synchronized() {
    local id difference='$1 == "synced_followers" { n += $2 } $1 == "synced_non_voting_followers" { n -= $2 } END { print n + 0 }'
    {
        for id in $(seq "$voters"); do admin_get "$id" /metrics | awk "$difference" & done
        # The server does not reap orphans.
        wait
    } | sort -n | tail -n 1
}

# Succeeds while the ensemble serves, and would not without this member.
is_needed() {
    local voters
    admin_get "$ZOO_MY_ID" /ready >/dev/null || return 1
    voters=$(metric "$ZOO_MY_ID" quorum_size)
    ((voters >= 3 && ZOO_MY_ID <= voters)) || return 1

    # ZooKeeper depends on DNS, so its return waits for that.
    [[ $bitnami != return && $(count_synchronized) -gt $((voters / 2)) ]] && return 1
    (($(count_serving) <= voters / 2)) || return 1

    # A rollout stops one pod at a time, and keeps the Service. Otherwise the ensemble is being removed.
    getent hosts "$domain" >/dev/null && ! is_another_waiting
}

if is_needed; then
    echo "this member keeps running, because too few of the others serve, and its stop would cost the quorum" >/proc/1/fd/2
    report_waiting </dev/null >/dev/null 2>&1 &
    while ((SECONDS < $1)) && sleep 1 && is_needed; do :; done
fi
sleep "$2"

# The grace period includes WAIT, so Kubernetes would not end a shutdown that hangs. A second SIGTERM does.
(sleep "$3" && while kill -TERM 1; do sleep 1; done) </dev/null >/dev/null 2>&1 &
