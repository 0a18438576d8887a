# shellcheck shell=bash disable=SC2154 # prelude.sh sets the variables
# scale.sh before|after COUNT SECONDS: changes the member list to the first COUNT pods, one member at a time.
#
# `before` runs while the old pods and the old values.sh are in place, and only removes. `after` runs with the new ones, and also adds.
# Every voter therefore has a pod at all times. Both start from the list that they find, so an interrupted run can be repeated.

# shellcheck source=/dev/null
. /scripts/prelude.sh
phase=$1 count=$2 timeout=$3

# An upgrade that does not scale must also work while the ensemble is down, because it may be the repair.
[[ $phase = after || $count != "$replica_count" ]] || exit 0

use_credentials
# `await` keeps the errors of its commands, but not those that end the script.
exec 3>&2

# await FAILURE COMMAND...: repeats the command until it succeeds. When the time is up, fails with its last errors.
await() {
    until "${@:2}" 2>/conf/errors; do
        if ((SECONDS >= timeout)); then
            cat /conf/errors >&2
            fail "$1. Check the lines above and the pods in the namespace $namespace, and repeat the helm command. The manual's" \
                "docs/reference/kubernetes.md has the cases in which that does not help."
        fi
        sleep 0.5
    done
}

# Sets `size` and `version`. Fails for good if the list is not the first `size` pods.
read_list() {
    local list members
    list=$(printf 'sync /zookeeper/config\nconfig\n' | ringkeeper cli) || return 1
    version=$(sed -n 's/^version=//p' <<<"$list")
    # A list from Bitnami's chart also has client ports.
    members=$(sed -n 's/;.*//; s/:participant$//; /^server\./p' <<<"$list" | sort -V)
    size=$(wc -l <<<"$members")
    [ -n "$version" ] || return 1
    [ "$members" = "$(member_list "$size")" ] || fail "the member list was changed by hand. Undo that with ringkeeper reconfig. It is:"$'\n'"$members" 2>&3
}

# resize SIZE: replaces the list that was last read. A change whose reply was lost may have taken effect, so this succeeds
# if the list has changed at all.
resize() {
    local known=$version
    member_list "$1" >/conf/members
    ringkeeper reconfig --if-version "$known" --members /conf/members >/dev/null || true
    read_list && [ "$version" != "$known" ]
}

# change_size SIZE FAILURE: changes the list, and stops if the hook of another upgrade has done so first.
change_size() {
    await "$2" resize "$1"
    ((size == $1)) || fail "another command has changed the member list meanwhile. Repeat the helm command."
}

serves() { ringkeeper status --server "$(host_of "$1"):$port" >&2; }

await "cannot read the member list as the super user" read_list

# A member forgets at a restart a list that has never been committed, and a new pod would then use the list of all pods. The new
# version also stops an `after` of an earlier upgrade that is still waiting.
if [[ $phase = before || $version =~ ^0$|00000000$ ]]; then
    change_size "$size" "the ensemble refuses to change its member list"
fi

while ((size > count)); do
    leaving=$(pod_of "$size")
    for id in $(seq "$count"); do
        await "$(pod_of "$id") does not serve, so removing $leaving could cost the quorum" serves "$id"
    done
    change_size $((size - 1)) "cannot remove $leaving"
    echo "removed $leaving"
done

while [[ $phase = after ]] && ((size < count)); do
    joining=$(pod_of $((size + 1)))
    await "$joining does not serve, so it was not added" serves $((size + 1))
    change_size $((size + 1)) "cannot add $joining"
    echo "added $joining"
done

[ "$phase" = before ] || check_single_leader
