# shellcheck shell=sh
# remote.sh download|upload|fetch REMOTE DIRECTORY: copies a backup between a directory and rclone's storage.
#
# Each upload creates a folder NUMBER-TIME-RANDOM in REMOTE, and changes no other. It writes the manifest last, and a folder without
# one is ignored. An upload that is interrupted, or that runs beside another, therefore cannot damage a complete folder.
#
# rclone's image has no bash.
set -eu
umask 077
action=$1 remote=$2 directory=$3

readonly folder_pattern='^[1-9][0-9]*-[0-9]*T[0-9]*Z-[0-9a-f]*$'
readonly directory_not_found=3

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# list OPTION...: prints the names of the folders that `rclone lsf` finds with these options, the newest last.
list() {
    found=$(rclone lsf "$@" "$remote") || [ $? = $directory_not_found ] ||
        fail "cannot list $remote. Check backup.remote.path, and rclone.conf in backup.remote.existingSecret."
    printf '%s\n' "$found" | cut -d / -f 1 | sed -n "/$folder_pattern/p" | sort -n
}

# Downloads the newest complete folder, and sets `base` to its name, or to nothing if there is none.
download() {
    complete=$(list --recursive --max-depth 2 --files-only --include '/*/manifest')
    base=$(printf '%s\n' "$complete" | tail -n 1)
    [ -n "$base" ] || return 0
    rclone sync "$remote/$base" "$directory"
    [ -s "$directory/manifest" ] || fail "$remote/$base was deleted during the download. Try again."
    echo "downloaded $remote/$base"
}

# Uploads the directory as the successor of `base`. A storage that can copy files by itself does so with the unchanged ones.
upload() {
    unchanged=
    if [ -n "$base" ] && rclone backend features "$remote" | grep -q '"Copy": true'; then unchanged=$remote/$base; fi
    number=${base%%-*}
    folder=$((${number:-0} + 1))-$(date -u +%Y%m%dT%H%M%SZ)-$(cut -c 1-8 /proc/sys/kernel/random/uuid)
    rclone copy --exclude /manifest --exclude /lock ${unchanged:+"--copy-dest=$unchanged"} "$directory" "$remote/$folder"
    rclone copyto "$directory/manifest" "$remote/$folder/manifest"
    echo "uploaded $remote/$folder"

    # The base stays, because a restore or another job may be reading it.
    folders=$(list --dirs-only)
    for old in $folders; do
        if [ "$old" != "$base" ] && [ "${old%%-*}" -le "${number:-0}" ]; then rclone delete --rmdirs "$remote/$old"; fi
    done
}

[ -s /rclone/rclone.conf ] || fail "the Secret in backup.remote.existingSecret needs the key rclone.conf"
export RCLONE_CONFIG=/rclone/rclone.conf
[ ! -e /rclone/ca.crt ] || export RCLONE_CA_CERT=/rclone/ca.crt

case $action in
download)
    download
    echo "$base" >/backup/.base
    [ -z "$base" ] || cp "$directory/manifest" /backup/.manifest
    ;;
upload)
    base=$(cat /backup/.base)
    cmp -s "$directory/manifest" /backup/.manifest || upload
    [ "$(cat /backup/.status)" = 0 ] || fail "the backup has failed, or has left a gap. The log of the container ringkeeper has the reason."
    ;;
fetch)
    # A member that has been restored must also start while the storage is away. The second path is in Bitnami's layout.
    if [ -e /data/restored-at ] || [ -e /data/data/restored-at ]; then exit 0; fi
    download
    [ -n "$base" ] || fail "$remote has no complete backup. Check backup.remote.path, and set restore.from to NAMESPACE/NAME of its release."
    ;;
esac
