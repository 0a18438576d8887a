# shellcheck shell=bash
# Runs emulated machines for tests/large-host and tests/portable, which source this file. guest.sh is its part inside a machine.
#
# A script calls select_system and make_root, adds a binary to $root, and calls run_machine. All its machines share one disk.
#
# Sources   QEMU, BusyBox and the kernels come from Debian packages, which are unpacked but not installed. Neither root nor KVM
#           is needed, only current package lists.
# Settings  RINGKEEPER_MIRROR  the Debian archive that has the kernels (default: the one that apt uses)
# Location  qemu/ in $RINGKEEPER_PEERS (default ~/.cache/ringkeeper-peers). Delete it to get newer packages.

cache=${RINGKEEPER_PEERS:-$HOME/.cache/ringkeeper-peers}/qemu

say() { printf '%s: %s\n' "${0##*/}" "$*" >&2; }
die() { say "$*"; exit 1; }

# Unpacks QEMU, and creates the temporary directory $work with an empty disk.
prepare_host() {
    [ "$(uname -m)" = x86_64 ] || die "this test needs an x86-64 host"
    command -v apt-get >/dev/null || die "apt-get is not available; this test needs Debian"
    mkdir -p "$cache"
    work=$(mktemp -d "$cache.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    unpack_packages host download_qemu
    truncate -s 8G "$work/disk"
    (unpacked mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=1 "$work/disk")
}

# select_system SUITE ARCHITECTURE KERNEL: unpacks BusyBox and the package KERNEL from a Debian release, for the next machine.
select_system() {
    unpack_packages "$1-$3" download_system "$@"
    system=$cache/$1-$3
}

# make_root INIT: creates the initial file system in $root, with this script as its init process.
make_root() {
    local module
    root=$work/root
    rm -rf "$root"
    mkdir -p "$root"/{bin,data,dev,etc,lib64,modules,proc,sys,tmp}
    ln -s lib64 "$root/lib"
    cp "$(find "$system" -type f -path '*/bin/busybox')" "$root/bin/"
    cp "$1" "$root/init"
    cp "$(dirname "${BASH_SOURCE[0]}")/guest.sh" "$root/"
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    touch "$root/modules/order"
    for module in virtio_pci virtio_blk crc32c_generic ext4; do add_module $module; done
}

# add_program BINARY: adds a binary of this host to the root, with the libraries that it loads here.
add_program() {
    cp "$1" "$root/bin/ringkeeper"
    # Debug information only costs time here.
    if command -v strip >/dev/null; then strip --strip-debug "$root/bin/ringkeeper"; fi
    ldd "$1" | grep -o '/[^ ]*' | xargs cp -t "$root/lib64"
}

# run_machine PROCESSOR SECONDS KERNEL_ARGUMENTS QEMU_OPTION...: boots a machine without a network device, and exits unless its
# checks pass in time. The options must attach the drive `disk` to a device. The output is also written to $work/console.
run_machine() {
    local processor=$1 seconds=$2 arguments=$3 kernels=("$system"/boot/vmlinuz-*)
    (cd "$root" && find . | unpacked busybox cpio -o -H newc -R 0:0 2>/dev/null) >"$work/initramfs"
    unpacked timeout --foreground --kill-after 10 "$seconds" "qemu-system-$processor" \
        -L "$cache/host/usr/share/qemu" -L "$cache/host/usr/share/seabios" -nodefaults -no-reboot -display none -serial stdio \
        -m 2048 -drive "file=$work/disk,format=raw,if=none,id=disk,cache=unsafe" "${@:4}" \
        -kernel "${kernels[0]}" -initrd "$work/initramfs" \
        -append "loglevel=1 panic=-1 mitigations=off NOW=$(date +%s) $arguments" </dev/null |
        sed -u 's/\r$//' | tee "$work/console" || die "QEMU failed, or the machine did not finish within $seconds s"
    grep -qx 'all checks passed' "$work/console" || die "failed"
}

# Downloads QEMU into the current directory, with those of its dependencies that the host lacks.
download_qemu() {
    local missing
    missing=$(apt-get --simulate --no-install-recommends install qemu-system-{x86,arm} e2fsprogs | awk '$1 == "Inst" { print $2 }') || return
    # shellcheck disable=SC2086 # word splitting is intended
    timeout 600 apt-get -qq -o APT::Sandbox::User=root download busybox-static qemu-system-{x86,arm,common,data} seabios $missing
}

# download_system SUITE ARCHITECTURE KERNEL: downloads into the current directory. The host's package lists stay as they are.
download_system() {
    local suite=$1 architecture=$2 kernel=$3 mirror=${RINGKEEPER_MIRROR:-} image
    # shellcheck disable=SC2016 # apt expands it
    [ -n "$mirror" ] || mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || die "apt knows no Debian archive; run apt-get update, or set RINGKEEPER_MIRROR"

    mkdir -p lists/partial
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror $suite main" >sources.list
    local options=(-o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$PWD/lists"
        -o Dir::State::status=/dev/null -o "Dir::Cache=$PWD" -o "APT::Architecture=$architecture" -o "APT::Architectures=$architecture"
        -o APT::Sandbox::User=root)
    timeout 600 apt-get "${options[@]}" -qq update || return
    image=$(apt-cache "${options[@]}" depends "$kernel" | awk '$1 == "Depends:" && $2 ~ /^linux-image/ { print $2 }')
    [ -n "$image" ] && timeout 600 apt-get "${options[@]}" -qq download "$image" busybox-static
}

# unpack_packages NAME COMMAND...: unpacks the packages that the command downloads into $cache/NAME, unless that exists.
unpack_packages() {
    local package
    [ ! -d "$cache/$1" ] || return 0
    say "unpacking Debian's packages into $cache/$1"
    mkdir "$work/$1.packages"
    (cd "$work/$1.packages" && "${@:2}") || die "apt-get could not download the packages; run apt-get update, or set RINGKEEPER_MIRROR"
    for package in "$work/$1.packages"/*.deb; do dpkg-deb -x "$package" "$work/$1.tree"; done
    # If a concurrent run was faster, keep its result.
    mv -T "$work/$1.tree" "$cache/$1" || [ -d "$cache/$1" ]
}

# unpacked PROGRAM ARGUMENT...: replaces the shell with a program, preferring the unpacked packages to the host's.
unpacked() {
    local tree=$cache/host
    export PATH=$tree/usr/bin:$tree/bin:$tree/usr/sbin:$tree/sbin:$PATH:/usr/sbin:/sbin
    export LD_LIBRARY_PATH=$tree/usr/lib/x86_64-linux-gnu:$tree/lib/x86_64-linux-gnu
    export QEMU_MODULE_DIR=$tree/usr/lib/x86_64-linux-gnu/qemu
    exec "$@"
}

# add_module NAME: adds a kernel module to the root, after those that it needs. Does nothing if it is built into the kernel.
add_module() {
    local file copy=$root/modules/$1.ko needed
    file=$(find "$system" -name "${1//[-_]/[-_]}.ko*")
    [[ -n $file && ! -e $copy ]] || return 0
    if [[ $file = *.xz ]]; then (unpacked busybox xzcat "$file") >"$copy"; else cp "$file" "$copy"; fi
    for needed in $(tr '\0' '\n' <"$copy" | LC_ALL=C sed -n 's/^depends=//p' | tr , ' '); do add_module "$needed"; done
    echo "$1.ko" >>"$root/modules/order"
}
