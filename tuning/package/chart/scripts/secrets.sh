# shellcheck shell=bash disable=SC2154 # prelude.sh sets the variables
# Checks the Secrets that the pod has mounted, and writes their contents to /conf in the forms that ringkeeper reads.

# read_text FILE: prints a Secret's file as UTF-8, without the byte order mark and the carriage returns of a Windows editor.
read_text() {
    case $(od -A n -N 2 -t x1 "$1") in
    ' ff fe' | ' fe ff') iconv -f UTF-16 -t UTF-8 "$1" ;;
    *) cat "$1" ;;
    esac | LC_ALL=C sed '1s/^\xEF\xBB\xBF//; s/\r*$//' | awk 1
}

# Writes each Secret's key and certificate into one file, as the server expects them, unless that file is current.
combine_certificates() {
    local kind version combined
    for kind in client members admin; do
        [ -e /tls/$kind/tls.key ] || continue
        # Kubernetes replaces this link to change both files at once.
        version=$(readlink -f /tls/$kind/..data)
        combined=$(read_text "$version/tls.key" && read_text "$version/tls.crt") || return 1
        [ "$combined" != "$(cat /conf/$kind.pem 2>/dev/null)" ] || continue
        (umask 077 && printf '%s\n' "$combined" >/conf/$kind.new) && mv /conf/$kind.new /conf/$kind.pem
    done
}

# Lets a server accept the password as a digest, and through SASL, which does not send it over the network.
add_super_user() {
    local digest escaped
    digest=$(printf 'super:%s' "$password" | sha1sum | cut -c 1-40 | tr a-f A-F | basenc --base16 -d | base64)
    ZOO_CFG_EXTRA="superDigest=super:$digest $ZOO_CFG_EXTRA"
    if [ "$has_own_logins" = false ]; then
        # shellcheck disable=SC2016 # the server expands it
        echo 'Server { DigestLoginModule required user_super="${zookeeper.SASLAuthenticationProvider.superPassword}"; };' >/conf/super.jaas
        ZOO_CFG_EXTRA="ringkeeper.loginFile=/conf/super.jaas fips-mode=false superUser.chart=super $ZOO_CFG_EXTRA"
    elif [ ! -d /sasl ]; then
        return 0
    fi
    escaped=$(printf %s "$password" | sed 's/\\/\\\\/g; s/ /\\u0020/g; s/\t/\\t/g')
    ZOO_CFG_EXTRA="SASLAuthenticationProvider.superPassword=$escaped $ZOO_CFG_EXTRA"
}

for secret in /tls/client /tls/members; do
    for key in tls.crt tls.key ca.crt; do
        [[ ! -d $secret || -s $secret/$key ]] || fail "the Secret in tls.${secret##*/}.existingSecret needs the key $key"
    done
done
combine_certificates

if [ -d /super ]; then
    [ -s /super/password ] || fail "the Secret in superUser.existingSecret needs the key password"
    password=$(read_text /super/password | tr '\0' '\r')
    # The server accepts any digest password, so the commands would silently act as another user.
    if [[ -z $password || $password = *[$'\r\n']* || $password =~ ^[[:space:]]|[[:space:]]$ ]] || ! iconv -f UTF-8 -t UTF-8 <<<"$password" >/dev/null; then
        fail "the password in superUser.existingSecret must be one line of UTF-8 text without white space at either end"
    fi
    (umask 077 && printf '%s\n' "$auth_scheme:super:$password" >/conf/super.auth)
fi
