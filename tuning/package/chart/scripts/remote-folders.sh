# shellcheck shell=sh disable=SC2154 # remote.sh sets the variables
# The folders in rclone's storage, and the copies to and from them.
#
# Each upload creates a folder NUMBER-TIME-RANDOM in REMOTE, and changes no other. It writes the manifest last, and a folder without
# one is ignored. An upload that is interrupted, or that runs beside another, therefore cannot damage a complete folder.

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
