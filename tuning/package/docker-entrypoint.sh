#!/bin/sh
# Container entry point, compatible with the official ZooKeeper image: same environment variables, paths, user and zoo.cfg.
#
# When run as root, it first changes the owner of the directories and switches to the service user. It then writes zoo.cfg and myid
# if they are missing, and runs the server or an import.
#
# An existing zoo.cfg is never modified. Variables that only fill in zoo.cfg are then ignored; ZOO_MY_ID and JVMFLAGS still apply.
# If secureClientPort is set, a plaintext client port is opened only if the operator configures one.
set -eu
# Disable globbing: lists are split on whitespace, and a * in them is literal.
set -f

: "${ZOO_CONF_DIR:=/conf}" "${ZOO_DATA_DIR:=/data}" "${ZOO_DATA_LOG_DIR:=/datalog}" "${ZOO_USER:=zookeeper}"

configuration=$ZOO_CONF_DIR/zoo.cfg

# Prints the JVM options that Ringkeeper accepts: -D sets a property, and -X is ignored.
jvm_options() {
    for option in ${SERVER_JVMFLAGS:-} ${JVMFLAGS:-}; do
        case $option in
        -D* | -X*) printf '%s\n' "$option" ;;
        *) echo "docker-entrypoint.sh: JVMFLAGS: $option has no effect here: there is no JVM" >&2 ;;
        esac
    done
}

# Prints the value of a setting in $settings. If the value lists several addresses, prints the first.
setting() {
    printf '%s\n' "$settings" | sed -n "s/^$1=\([^ ,]*\).*/\1/p"
}

# Prints an address for connecting to a listener, given the name of its bind address setting.
address() {
    case $(setting "$1") in
    '' | all | 0.0.0.0 | ::) echo 127.0.0.1 ;;
    *) setting "$1" ;;
    esac
}

# Exits with 0 if the server is serving. The container may have no client certificate, so a TLS-only server is checked through its
# admin port. If that port is disabled or requires HTTPS, the check only opens a TCP connection to the secure client port.
healthcheck() {
    [ -z "${RINGKEEPER_CONNECT:-}" ] || exec ringkeeper status
    # shellcheck disable=SC2046 # one word for each option
    settings=$(ringkeeper check-config $(jvm_options 2>/dev/null) "$configuration" 2>/dev/null) || true
    port=$(setting clientPort)
    if [ "$port" != 0 ]; then
        host=$(address clientPortAddress)
        case $host in *:*) host=[$host] ;; esac
        exec ringkeeper status --server "$host:${port:-2181}"
    fi
    if [ "$(setting admin.enableServer)" = true ] && [ "$(setting admin.forceHttps)" != true ]; then
        exec bash -c 'exec 3<>"/dev/tcp/$0/$1" && printf "GET /ready HTTP/1.0\r\nHost: localhost\r\n\r\n" >&3 &&
            read -r _ status _ <&3 && echo "/ready: $status" && [ "$status" = 200 ]' \
            "$(address admin.serverAddress)" "$(setting admin.serverPort)"
    fi
    exec bash -c 'exec 3<>"/dev/tcp/$0/$1"' "$(address secureClientPortAddress)" "$(setting secureClientPort)"
}

# Succeeds if `ringkeeper import ...` names no directory to import, and does not ask for help.
has_only_options() {
    shift 2
    previous=
    for word; do
        case "$previous $word" in
        '--log '* | '-D '*) ;;
        *) case $word in --log | --log=* | --allow-incomplete | -D*) ;; *) return 1 ;; esac ;;
        esac
        previous=$word
    done
}

# Any other command, such as a shell or `ringkeeper status`, runs unchanged.
case "${1:-} ${2:-}" in
'ringkeeper server' | 'zkServer.sh start-foreground') action=server ;;
'ringkeeper import')
    action=import
    if has_only_options "$@"; then
        set -- "$@" "$ZOO_DATA_DIR" "$configuration"
    fi
    case " $* " in *" $configuration "*) ;; *) exec "$@" ;; esac
    ;;
'zkCli.sh '*) shift && exec ringkeeper cli "$@" ;;
'healthcheck ') healthcheck ;;
*) exec "$@" ;;
esac

if [ "$(id -u)" = 0 ]; then
    for directory in "$ZOO_CONF_DIR" "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR"; do
        mkdir -p "$directory"
        # Ignore failures, because read-only mounts cannot be changed.
        find "$directory" ! -user "$ZOO_USER" -exec chown "$ZOO_USER" {} + || true
    done
    exec setpriv --reuid "$ZOO_USER" --regid "$(id -g "$ZOO_USER")" --init-groups "$0" "$@"
fi
shift 2

# Succeeds if ZOO_CFG_EXTRA or a -D option sets this port to something other than 0. ZOO_CFG_EXTRA takes precedence.
has_port() {
    port=0
    for word in ${SERVER_JVMFLAGS:-} ${JVMFLAGS:-} $options ${ZOO_CFG_EXTRA:-}; do
        case $word in "$1"[=:]* | "-D$1="*) port=${word#*[=:]} ;; esac
    done
    [ "${port:-0}" != 0 ]
}

write_configuration() {
    if has_port secureClientPort; then
        servers=${ZOO_SERVERS:-server.1=localhost:2888:3888}
    else
        servers=${ZOO_SERVERS:-server.1=localhost:2888:3888;2181}
        # Server lines in the format of ZooKeeper 3.4 have no client port.
        case $servers in
        *\;*) ;;
        *) echo clientPort=2181 ;;
        esac
    fi
    cat <<END
dataDir=$ZOO_DATA_DIR
dataLogDir=$ZOO_DATA_LOG_DIR
tickTime=${ZOO_TICK_TIME:-2000}
initLimit=${ZOO_INIT_LIMIT:-5}
syncLimit=${ZOO_SYNC_LIMIT:-2}
autopurge.snapRetainCount=${ZOO_AUTOPURGE_SNAPRETAINCOUNT:-3}
maxClientCnxns=${ZOO_MAX_CLIENT_CNXNS:-60}
standaloneEnabled=${ZOO_STANDALONE_ENABLED:-true}
admin.enableServer=${ZOO_ADMINSERVER_ENABLED:-true}
admin.serverAddress=0.0.0.0
END
    # The official image defaults to 0, which never purges old data. If the setting is omitted, Ringkeeper purges after each snapshot.
    if [ -n "${ZOO_AUTOPURGE_PURGEINTERVAL:-}" ]; then
        echo "autopurge.purgeInterval=$ZOO_AUTOPURGE_PURGEINTERVAL"
    fi
    if [ -n "${ZOO_4LW_COMMANDS_WHITELIST:-}" ]; then
        echo "4lw.commands.whitelist=$ZOO_4LW_COMMANDS_WHITELIST"
    fi
    for line in $servers ${ZOO_CFG_EXTRA:-}; do
        echo "$line"
    done
}

mkdir -p "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR"
if [ ! -f "$configuration" ]; then
    options=$*
    # Write atomically. Otherwise the next start could mistake a partial file for the operator's configuration.
    write_configuration >"$configuration.new"
    mv "$configuration.new" "$configuration"
fi
if [ ! -f "$ZOO_DATA_DIR/myid" ]; then
    echo "${ZOO_MY_ID:-1}" >"$ZOO_DATA_DIR/myid"
fi

# shellcheck disable=SC2046 # one word for each option
[ "$action" = server ] || exec ringkeeper import $(jvm_options) "$@"
# shellcheck disable=SC2046 # one word for each option
exec ringkeeper server "$@" $(jvm_options) "$configuration"
