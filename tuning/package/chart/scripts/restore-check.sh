# shellcheck shell=bash
# restore-check.sh NAME DOMAIN: fails while an ensemble runs, which a restore's values would stop.
set -euo pipefail

# DNS can return the addresses of deleted pods for half a minute.
readonly dns_seconds_max=40

# The pod of a restore may run, so that the command can be repeated.
if grep -qsx is_restoring=true /scripts/values.sh; then exit 0; fi

while getent hosts "$2" >/dev/null; do
    if ((SECONDS >= dns_seconds_max)); then
        echo "error: the pods of $1 still run, and a restore never replaces data. Nothing was changed." \
            "Delete the StatefulSet and its claims first, or restore under another release name." >&2
        exit 1
    fi
    sleep 1
done
