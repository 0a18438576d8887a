# shellcheck shell=dash
# What the init processes of the emulated machines share. Each sources this file, and defines `fail MESSAGE`.
#
# Server N has its client port at 2180 + N, its log in /tmp/log.N, and its process id in /tmp/pid.N.

# How long to wait for anything, in seconds. Emulation is slow, and this limit only turns a hang into a failure.
PATIENCE=120

# boot DEVICE: prepares the machine, and mounts this disk at /data.
boot() {
    local module
    /bin/busybox --install -s /bin
    export PATH=/bin
    mount -t proc proc /proc
    mount -t sysfs sysfs /sys
    mount -t devtmpfs devtmpfs /dev
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    ip link set lo up
    ulimit -n 65536
    # Certificates are valid only from the host's time on.
    date -s "@$NOW" >/dev/null

    while read -r module; do
        insmod "/modules/$module" || poweroff -f
    done </modules/order
    (await "the disk" mount -t ext4 "$1" /data) || poweroff -f
    echo "== Linux $(uname -r) on $(uname -m), $(nproc) CPUs"
}

# check CLAIM COMMAND...: reports whether the command succeeds.
check() {
    local claim="$1"
    shift
    if "$@"; then echo "ok      $claim"; else fail "$claim"; fi
}

# await WHAT COMMAND...: repeats the command until it succeeds. If it never does, the shell exits.
await() {
    local what="$1" deadline=$(($(date +%s) + PATIENCE))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt "$deadline" ] || { fail "timed out waiting for $what"; exit 1; }
        sleep 0.5
    done
}

equal() { [ "$1" = "$2" ] || { echo "        expected \"$2\", found \"$1\""; false; }; }
pid() { cat "/tmp/pid.$1"; }
ask() { echo "$2" | timeout 30 nc 127.0.0.1 "218$1"; }
mode() { ask "$1" srvr | sed -n 's/^Mode: //p'; }
serves() { [ -n "$(mode "$1")" ]; }

# crash N...: kills servers with SIGKILL. They must still be running.
crash() {
    local n
    for n; do kill -9 "$(pid "$n")"; done
    for n; do
        wait "$(pid "$n")" 2>/dev/null
        [ $? = 137 ] || { tail -n 30 "/tmp/log.$n"; fail "server $n had already ended"; }
        ! grep panicked "/tmp/log.$n" || fail "server $n panicked"
        rm "/tmp/pid.$n"
    done
}
