#!/bin/sh
# Container entry point, compatible with the official ZooKeeper image: same environment variables, paths, user and zoo.cfg.
#
# When run as root, it first changes the owner of the data and switches to the service user. It then reads zookeeper-env.sh and
# java.env. Both steps restart this script. Finally it writes zoo.cfg and myid if they are missing, and runs the server or an import.
#
# An existing zoo.cfg is never modified. Variables that only fill in zoo.cfg are then ignored; ZOO_MY_ID and JVMFLAGS still apply.
# If secureClientPort is set, a plaintext client port is opened only if the operator configures one.
#
# The word `ringkeeper` may be left out of the container's command, as in `docker run ringkeeper --help`.
#
# The image also links zkServer.sh and zkCli.sh to this script, because health checks and `docker exec` bypass the entry point.
set -eu
# Disable globbing: lists are split on whitespace, and a * in them is literal.
set -f

: "${ZOO_CONF_DIR:=/conf}" "${ZOO_DATA_DIR:=/data}" "${ZOO_DATA_LOG_DIR:=/datalog}" "${ZOO_USER:=zookeeper}"

# ZooKeeper's scripts have another name for this directory. The image sets both variables, so use the one that was changed.
[ "$ZOO_CONF_DIR" != /conf ] || ZOO_CONF_DIR=${ZOOCFGDIR:-/conf}

case ${0##*/} in zkServer.sh | zkCli.sh) exec "$(readlink -f "$0")" "${0##*/}" "$@" ;; esac

# Both scripts take that directory as their first option.
case "${1:-} ${2:-} ${3:+DIR}" in 'zkServer.sh --config DIR' | 'zkCli.sh --config DIR')
    export ZOO_CONF_DIR="$3" ZOOCFGDIR="$3"
    script=$1
    shift 3
    set -- "$script" "$@"
    ;;
esac

configuration=$ZOO_CONF_DIR/${ZOOCFG:-zoo.cfg}
# zoo.cfg is generated here, at every start, if the configuration directory cannot be written.
fallback=$ZOO_DATA_DIR/generated-conf/zoo.cfg

# zkServer.sh takes an optional configuration file after its command. A name without a slash is in the configuration directory.
if [ "${1:-}" = zkServer.sh ] && [ $# -gt 2 ]; then
    case $3 in */*) configuration=$3 ;; *) configuration=$ZOO_CONF_DIR/$3 ;; esac
fi

log() {
    printf 'docker-entrypoint.sh: %s\n' "$*" >&2
}

fail() {
    log "$@"
    exit 2
}

# Also succeeds for a broken link.
exists() {
    [ -e "$1" ] || [ -L "$1" ]
}

# Succeeds if root owns every symbolic link that the path $1 leads through. Another user's link could lead root to any directory.
# $2 counts the links that were followed, up to the kernel's limit. The subshell keeps the variables of each call apart.
has_only_links_of_root() (
    ancestor=$1/. followed=${2:-0}
    while [ "$ancestor" != / ] && [ "$ancestor" != . ]; do
        parent=$(dirname "$ancestor")
        if [ -L "$ancestor" ]; then
            if [ "$(stat -c %u "$ancestor")" != 0 ] || [ "$followed" = 40 ]; then
                log "root does not follow the link $ancestor, which belongs to another user or loops; set the owner of its target yourself"
                return 1
            fi
            target=$(readlink "$ancestor")
            case $target in /*) ;; *) target=$parent/$target ;; esac
            has_only_links_of_root "$target" $((followed + 1)) || return 1
        fi
        ancestor=$parent
    done
)

# Gives a data directory to the service user, without following the links in it. With -execdir, that also holds for a directory that
# is replaced by a link meanwhile. That option refuses a PATH with relative entries.
prepare_data() {
    has_only_links_of_root "$1" || return 0
    mkdir -p "$1" || true
    PATH=/usr/sbin:/usr/bin:/sbin:/bin find "$1/." ! -type l ! -user "$ZOO_USER" -execdir chown -h "$ZOO_USER" {} + || true
}

# Gives the data to the service user. Configuration files keep their owner, because they may be mounted from the host. Failures are
# ignored, because read-only mounts cannot be changed.
prepare_directories() {
    prepare_data "$ZOO_DATA_DIR"
    prepare_data "$ZOO_DATA_LOG_DIR"
    has_only_links_of_root "$ZOO_CONF_DIR" || return 0
    mkdir -p "$ZOO_CONF_DIR" || true
    find "$ZOO_CONF_DIR" -maxdepth 0 -empty -writable -exec chown -h "$ZOO_USER" {} + || true
    group=$(id -g "$ZOO_USER")
    # A file that the server cannot read gets its group, unless another group would lose access.
    find "$ZOO_CONF_DIR" ! -type l ! -user "$ZOO_USER" \
        ! -exec setpriv --reuid "$ZOO_USER" --regid "$group" --init-groups test -r {} -a \( ! -d {} -o -x {} \) \; \
        \( \( -group 0 -o ! -perm /070 \) -exec chgrp -h "$group" {} \; -exec chmod g=rX {} \; \
        -printf "docker-entrypoint.sh: made %p readable for the server's group $group\n" \
        -o -printf "docker-entrypoint.sh: the server cannot read %p; if it needs to, give group $group access\n" \) >&2 || true
}

# If run as root, restarts this script as the service user.
drop_privileges() {
    if [ "$(id -u)" = 0 ] && [ "$(id -u "$ZOO_USER")" != 0 ]; then
        exec setpriv --reuid "$ZOO_USER" --regid "$(id -g "$ZOO_USER")" --init-groups "$0" "$@"
    fi
}

# Refuses a file that bash would skip or misread, because it may be what turns authentication on.
check_env_file() {
    exists "$1" || return 0
    [ ! -d "$1" ] || fail "$1 is a directory; check the source of its mount"
    [ -r "$1" ] || fail "cannot read $1; make it readable for user $(id -u)"
    if LC_ALL=C grep -qaP '\r|\x00|^\xEF\xBB\xBF' "$1"; then
        fail "$1 has carriage returns, null bytes or a byte order mark; save it as plain UTF-8 with Unix line endings"
    fi
    if LC_ALL=C grep -qaP '^[^#]*\xC2\xA0' "$1"; then
        fail "$1 has a no-break space, which does not separate options; replace it with an ordinary space"
    fi
    # Matches one shell word, and then an option. \x27 is the single quote, and \x60 the backtick.
    if LC_ALL=C grep -qaP '^\s*(export\s+)?(SERVER_|CLIENT_)?JVMFLAGS\+?=([^\s"\x27\\(\x60;{]|\{\w+\}|"[^"\\(\x60]*"|\x27[^\x27]*\x27)*\s+-' "$1"; then
        fail "$1 sets several options without quotes, so bash would drop them; put the value in quotes"
    fi
    bash -O extglob -n "$1" || fail "$1 is not a valid bash script; correct the line above"
}

# Without this check, the files in the directory would seem to be missing, and their settings would be dropped.
check_conf_dir() {
    [ ! -d "$ZOO_CONF_DIR" ] || [ -x "$ZOO_CONF_DIR" ] || fail "cannot read $ZOO_CONF_DIR; make it accessible for user $(id -u)"
}

# Restarts this script with the variables of zookeeper-env.sh and java.env. As in the official image, bash runs them, and they cannot
# change the ZOO_ variables. Root never runs them, because the service user may be able to write them.
read_env_files() {
    [ "${ZOO_ENV_READ_BY:-}" != $$ ] || return 0
    exists "$ZOO_CONF_DIR/zookeeper-env.sh" || exists "$ZOO_CONF_DIR/java.env" || return 0
    drop_privileges "$@"
    check_env_file "$ZOO_CONF_DIR/zookeeper-env.sh"
    check_env_file "$ZOO_CONF_DIR/java.env"
    export ZOO_ENV_READ_BY=$$ ZOOCFGDIR="$ZOO_CONF_DIR"
    exec bash -c '
        include() { if [ -f "$1" ]; then . "$1" >&2; fi; }
        trap "echo docker-entrypoint.sh: zookeeper-env.sh or java.env exited, but must run to its end >&2; exit 2" EXIT
        entry_variables=$(declare -p PATH "${!ZOO_@}")
        include "$ZOOCFGDIR/zookeeper-env.sh"
        include "$ZOOCFGDIR/java.env"
        unset "${!ZOO_@}"
        eval "$entry_variables"
        export JVMFLAGS SERVER_JVMFLAGS CLIENT_JVMFLAGS ZOOCFG
        exec "$0" "$@"' "$(readlink -f "$0")" "$@"
}

# Succeeds if $configuration is the default file, and does not exist.
lacks_configuration() {
    [ "$configuration" = "$ZOO_CONF_DIR/zoo.cfg" ] && [ ! -f "$configuration" ]
}

# Prints the JVM options that Ringkeeper accepts: -D sets a property, and -X is ignored.
jvm_options() {
    for option in ${SERVER_JVMFLAGS:-} ${JVMFLAGS:-}; do
        case $option in
        -D* | -X*) printf '%s\n' "$option" ;;
        *) log "JVMFLAGS: $option has no effect here: there is no JVM" ;;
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

# Reads $settings, and sets $server to the plaintext client address, or to nothing if the server has only a TLS port.
read_settings() {
    if lacks_configuration && [ -f "$fallback" ]; then configuration=$fallback; fi
    # shellcheck disable=SC2046 # one word for each option
    settings=$(ringkeeper check-config $(jvm_options 2>/dev/null) "$configuration" 2>/dev/null) || true
    port=$(setting clientPort) host=$(address clientPortAddress) server=
    case $host in *:*) host=[$host] ;; esac
    [ "$port" = 0 ] || server=$host:${port:-2181}
}

has_plain_admin_port() {
    [ "$(setting admin.enableServer)" = true ] && [ "$(setting admin.forceHttps)" != true ]
}

# Prints the admin port's response to a request for this path.
admin_get() {
    # shellcheck disable=SC2016 # bash expands the arguments
    timeout 10 bash -c 'exec 3<>"/dev/tcp/$0/$1" && printf "GET %s HTTP/1.0\r\nHost: localhost\r\n\r\n" "$2" >&3 && cat <&3' \
        "$(address admin.serverAddress)" "$(setting admin.serverPort)" "$1"
}

# Exits with the result of $probe on a client port. The arguments are for `ringkeeper status`.
probe_client_port() {
    [ "$probe" = live ] || exec ringkeeper status "$@"
    state=$(ringkeeper status --json "$@") || true
    printf '%s\n' "$state"
    # Only a server that has responded has a zxid. It can still respond while its replica hangs.
    case $state in *'executor hangs'*) exit 1 ;; *'"zxid":'*) exit 0 ;; *) exit 1 ;; esac
}

# Exits with 0 if the server is `live` (it responds) or `ready` (it serves clients), as the argument asks. The container may have no
# client certificate, so a TLS-only server is checked through its admin port. If that port is disabled or requires HTTPS, the check
# only opens a TCP connection to the secure client port.
healthcheck() {
    probe=$1
    [ -z "${RINGKEEPER_CONNECT:-}" ] || probe_client_port
    read_settings
    [ -z "$server" ] || probe_client_port --server "$server"
    if has_plain_admin_port; then
        status=$(admin_get "/$probe" | sed -n '1s/^[^ ]* \([0-9]*\).*/\1/p')
        echo "/$probe: $status"
        [ "$status" = 200 ] || exit 1
        exit 0
    fi
    exec bash -c 'exec 3<>"/dev/tcp/$0/$1"' "$(address secureClientPortAddress)" "$(setting secureClientPort)"
}

# Prints the server's state as JSON, from the same source as the health check.
query_state() {
    if [ -n "${RINGKEEPER_CONNECT:-}" ]; then
        ringkeeper status --json
    elif [ -n "$server" ]; then
        ringkeeper status --json --server "$server"
    elif has_plain_admin_port; then
        prefix=$(setting admin.commandURL)
        admin_get "${prefix%/}/srvr"
    else
        echo "zkServer.sh: the server has only TLS ports; set RINGKEEPER_CONNECT and RINGKEEPER_TLS" >&2
    fi
}

# Prints ZooKeeper's line about a client port. The arguments are the port, the name of its address setting, and whether it has TLS.
print_client_port() {
    bound=$(setting "$2")
    case $bound in '' | all) bound=localhost ;; esac
    echo "Client port found: $1. Client address: $bound. Client SSL: $3."
}

# `zkServer.sh status`. Health checks rely on the exit code, or search the output for "Mode: " or "Error".
print_status() {
    read_settings
    printf 'Using config: %s\n' "$configuration" >&2
    # Otherwise the server on the default port would answer for a misspelled file.
    if [ ! -f "$configuration" ] && ! lacks_configuration; then
        echo "Unable to find either secure or unsecure client port in any configs. Terminating."
        exit 1
    elif [ -n "$server" ]; then
        print_client_port "${server##*:}" clientPortAddress false
    else
        print_client_port "$(setting secureClientPort)" secureClientPortAddress true
    fi
    mode=$(query_state | sed -En 's/.*"(mode|server_state)" *: *"([a-z-]+)".*/\2/p' | head -n 1)
    if [ -z "$mode" ]; then
        echo "Error contacting service. It is probably not running."
        exit 1
    fi
    echo "Mode: $mode"
    exit 0
}

# `zkServer.sh version`. Like `srvr`, it starts with the ZooKeeper release that we are compatible with.
print_version() {
    version=$(ringkeeper --version)
    echo "Apache ZooKeeper, version 3.9.5-ringkeeper-${version#* }"
    exit 0
}

# `zkCli.sh`. Another process reads the environment files, because that may switch users, and the client needs the caller's files.
run_client() {
    JVMFLAGS=$("$0" client-flags </dev/null)
    export JVMFLAGS CLIENT_JVMFLAGS=
    exec ringkeeper cli --zkcli "$@"
}

# Prints the configuration file among the arguments of `ringkeeper server`, if there is one.
named_configuration() {
    while [ $# -gt 0 ]; do
        case $1 in
        -D | -X | --log-level | --log-format | --permanent-error-code) [ $# = 1 ] || shift ;;
        -*) ;;
        *) printf '%s\n' "$1" ;;
        esac
        shift
    done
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

# Succeeds if $1 is a program on PATH. `command -v` would also find the shell's own commands, such as `export`.
is_program() {
    remaining=$PATH:
    while [ -n "$remaining" ]; do
        candidate=${remaining%%:*}/$1 remaining=${remaining#*:}
        if [ -f "$candidate" ] && [ -x "$candidate" ]; then return 0; fi
    done
    return 1
}

# Succeeds if $1 is an option or a subcommand of ringkeeper. A program of the same name takes precedence.
is_for_ringkeeper() {
    case $1 in
    -*) return 0 ;;
    '' | */* | healthcheck | client-flags | zkServer.sh | zkCli.sh) return 1 ;;
    esac
    # Without the subshell, the redirection would also hide this shell's message if it cannot fork.
    ! is_program "$1" && (exec ringkeeper help "$1" >/dev/null 2>&1)
}

if is_for_ringkeeper "${1:-}"; then
    # The rest of this script expects the subcommand first, so the log options before it become their variables.
    while [ $# -gt 1 ]; do
        case $1 in
        --log-level=*) export RINGKEEPER_LOG="${1#*=}" ;;
        --log-format=*) export RINGKEEPER_LOG_FORMAT="${1#*=}" ;;
        --log-level) export RINGKEEPER_LOG="$2" && shift ;;
        --log-format) export RINGKEEPER_LOG_FORMAT="$2" && shift ;;
        *) break ;;
        esac
        shift
    done
    set -- ringkeeper "$@"
fi

# Any other command, such as a shell or `ringkeeper status`, runs unchanged.
case "${1:-} ${2:-}" in
'ringkeeper server')
    action=server
    # Help must not write zoo.cfg and myid, which a later start would keep.
    case " $* " in *' --help '* | *' -h '*) exec "$@" ;; esac
    ;;
'zkServer.sh start-foreground')
    action=server
    set -- ringkeeper server ${3:+"$configuration"}
    ;;
'zkServer.sh status' | 'healthcheck ' | 'healthcheck live')
    [ -n "${RINGKEEPER_CONNECT:-}" ] || read_env_files "$@"
    if [ "$1" = healthcheck ]; then healthcheck "${2:-ready}"; else print_status; fi
    ;;
'zkServer.sh version') print_version ;;
'zkServer.sh '*) echo "Usage: zkServer.sh [--config <conf-dir>] {start-foreground|status|version} [zoo.cfg]" >&2 && exit 2 ;;
'ringkeeper import')
    action=import
    case " $* " in *" $configuration "*) ;; *) has_only_options "$@" || exec "$@" ;; esac
    ;;
'zkCli.sh '*) shift && run_client "$@" ;;
'client-flags ')
    check_conf_dir
    read_env_files "$@"
    printf '%s %s' "${CLIENT_JVMFLAGS:-}" "${JVMFLAGS:-}"
    exit 0
    ;;
*) exec "$@" ;;
esac

[ "$(id -u)" != 0 ] || prepare_directories
drop_privileges "$@"
check_conf_dir
read_env_files "$@"
if [ "$action" = import ] && has_only_options "$@"; then
    set -- "$@" "$ZOO_DATA_DIR" "$configuration"
fi
shift 2
options=$*

# Succeeds if a -D option sets the address of the admin port.
has_admin_address_option() {
    case "$options ${SERVER_JVMFLAGS:-} ${JVMFLAGS:-}" in *zookeeper.admin.serverAddress=*) ;; *) return 1 ;; esac
}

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
END
    # A line in the file would override the option.
    has_admin_address_option || echo admin.serverAddress=0.0.0.0
    # The official image defaults to 0, which never purges old data. If the setting is omitted, Ringkeeper purges after each snapshot.
    if [ -n "${ZOO_AUTOPURGE_PURGEINTERVAL:-}" ]; then
        printf '%s\n' "autopurge.purgeInterval=$ZOO_AUTOPURGE_PURGEINTERVAL"
    fi
    if [ -n "${ZOO_4LW_COMMANDS_WHITELIST:-}" ]; then
        printf '%s\n' "4lw.commands.whitelist=$ZOO_4LW_COMMANDS_WHITELIST"
    fi
    for line in $servers ${ZOO_CFG_EXTRA:-}; do
        printf '%s\n' "$line"
    done
}

# Refuses to generate a configuration if the operator seems to have provided one. The server would run without its settings.
check_fallback() {
    [ -d "$ZOO_CONF_DIR" ] || fail "$ZOO_CONF_DIR does not exist; check ZOO_CONF_DIR and its mount"
    ! exists "$configuration" || fail "$configuration is not a file; check its mount"
    other=$(grep -Rls --exclude=zoo_sample.cfg '^[[:space:]]*dataDir' "$ZOO_CONF_DIR" | head -n 1)
    [ -z "$other" ] || fail "$configuration does not exist, but $other looks like it; rename or remove that file, or set ZOOCFG"
}

if [ "$action" = server ]; then
    named=$(named_configuration "$@")
    configuration=${named:-$configuration}
fi

# Bitnami's image keeps its files one level down, where the server does not look for them.
if [ "$action" = server ] && [ -d "$ZOO_DATA_DIR/data/version-2" ] && [ ! -d "$ZOO_DATA_DIR/version-2" ] && lacks_configuration; then
    fail "$ZOO_DATA_DIR/data has the files of Bitnami's ZooKeeper, so starting here would serve an empty tree. With the chart, set" \
        "bitnami=takeover. Otherwise set ZOO_DATA_DIR=$ZOO_DATA_DIR/data and RINGKEEPER_MIGRATE=from-zookeeper"
fi

mkdir -p "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR"
if lacks_configuration; then
    if [ ! -w "$ZOO_CONF_DIR" ]; then
        check_fallback
        # The file may contain passwords.
        (umask 007 && mkdir -p "${fallback%/*}") || fail "mount a volume at $ZOO_DATA_DIR that user $(id -u) can write"
        log "$configuration does not exist and cannot be created; generating $fallback instead"
        for word; do
            shift
            [ "$word" != "$configuration" ] || word=$fallback
            set -- "$@" "$word"
        done
        configuration=$fallback
    fi
    # An unchanged file is not written again, because the volume may be full.
    if [ "$(write_configuration)" != "$(cat "$configuration" 2>/dev/null)" ]; then
        # Write atomically. Otherwise the next start could mistake a partial file for the operator's configuration.
        # Only the server's user may read it, because ZOO_CFG_EXTRA may contain passwords.
        (umask 077 && rm -f "$configuration.new" && touch "$configuration.new") || fail "make ${configuration%/*} writable for user $(id -u)"
        write_configuration >"$configuration.new"
        mv -f "$configuration.new" "$configuration"
    fi
fi
if [ ! -f "$ZOO_DATA_DIR/myid" ]; then
    echo "${ZOO_MY_ID:-1}" >"$ZOO_DATA_DIR/myid"
fi

# shellcheck disable=SC2046 # one word for each option
[ "$action" = server ] || exec ringkeeper import $(jvm_options) "$@"
# Probes come from outside the container. Unless the operator has chosen an address, other hosts get health checks and metrics only.
if ! has_admin_address_option && ! grep -qs '^[[:space:]]*admin\.serverAddress' "$configuration"; then
    set -- -Dzookeeper.admin.serverAddress=0.0.0.0 -Dringkeeper.admin.loopbackOnly=true "$@"
fi
# shellcheck disable=SC2046 # one word for each option
set -- "$@" $(jvm_options)
[ -n "$named" ] || set -- "$@" "$configuration"
exec ringkeeper server "$@"
