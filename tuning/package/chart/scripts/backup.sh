# shellcheck shell=bash disable=SC2154 # prelude.sh sets the variables
# backup.sh KEEP: continues the release's backup, from any member that serves. A restored copy may share the claim.

# shellcheck source=/dev/null
. /scripts/prelude.sh

options=(--keep "$1")
scheme=http
[ ! -e /conf/super.auth ] || options+=(--auth-file /conf/super.auth)
if [ -n "$admin_certificate" ]; then
    scheme=https
    options+=(--tls "/tls/$admin_certificate/ca.crt")
fi
exec ringkeeper backup "${options[@]}" --server "$(addresses "$replica_count" "$scheme://" 8080)" "/backup/$name"
