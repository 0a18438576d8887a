#!/bin/bash
# Starts ZooKeeper with the paths, variables and defaults of Bitnami's image. It leaves out TLS, authentication and metrics.
set -euf

readonly configuration=/opt/bitnami/zookeeper/conf/zoo.cfg
readonly data=/bitnami/zookeeper/data

is_yes() {
    case $1 in yes | true | 1) echo true ;; *) echo false ;; esac
}

# ZOO_SERVERS has words of the form HOST:PORT:PORT::ID. With only one, the server is standalone.
member_list() {
    local servers server
    read -r -a servers <<<"${ZOO_SERVERS:-}"
    ((${#servers[@]} > 1)) || return 0
    for server in "${servers[@]}"; do
        echo "server.${server##*::}=${server%::*};2181"
    done
}

cat >$configuration <<END
dataDir=$data
${ZOO_DATA_LOG_DIR:+dataLogDir=$ZOO_DATA_LOG_DIR}
clientPort=2181
tickTime=${ZOO_TICK_TIME:-2000}
initLimit=${ZOO_INIT_LIMIT:-10}
syncLimit=${ZOO_SYNC_LIMIT:-5}
snapCount=${ZOO_SNAPCOUNT:-100000}
reconfigEnabled=$(is_yes "${ZOO_RECONFIG_ENABLED:-no}")
quorumListenOnAllIPs=$(is_yes "${ZOO_LISTEN_ALLIPS_ENABLED:-no}")
4lw.commands.whitelist=${ZOO_4LW_COMMANDS_WHITELIST:-srvr, mntr}
admin.enableServer=false
$(member_list)
END

# Without ZOO_SERVER_ID, the id follows from the pod's number, as in Bitnami's chart.
mkdir -p $data
[ -n "$(ls -A $data)" ] || echo "${ZOO_SERVER_ID:-$((${HOSTNAME##*-} + 1))}" >$data/myid

exec /opt/bitnami/java/bin/java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dzookeeper.electionPortBindRetry=0 \
    -cp '/opt/bitnami/zookeeper/lib/*' org.apache.zookeeper.server.quorum.QuorumPeerMain $configuration
