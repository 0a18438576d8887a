# shellcheck shell=bash source=/dev/null
# stop.sh WAIT DELAY SHUTDOWN: delays the stop of a member, by DELAY seconds for the Service, and then by up to WAIT seconds until
# the others are a quorum.
#
# It runs from a copy in /conf, because the chart that comes next may replace /scripts.

. /conf/scripts/prelude.sh
use_credentials
server=$(</conf/pid)

# Only the server's output reaches `kubectl logs`.
[ ! -w "/proc/$server/fd/2" ] || exec 2>>"/proc/$server/fd/2"

sleep "$2"
chart delay-stop --id $((${POD_NAME##*-} + 1)) --seconds "$1" --waiting-file /conf/waiting || true

# The grace period includes WAIT, so Kubernetes would not end a shutdown that hangs. A second SIGTERM does.
(sleep "$3" && while kill -TERM "$server"; do sleep 1; done) </dev/null >/dev/null 2>&1 &
