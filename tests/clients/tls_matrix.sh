#!/bin/bash
# Creates keys, certificates and stores with openssl and keytool in the current directory, for
# tests/suite/security/tls_matrix.rs.
#
# Prints one test case per line, with these fields separated by "|":
#   role        client (NAME.crt, NAME.key, NAME.chain), keyStore or trustStore
#   name        of the client or the store
#   password    of the store
#   two results for ZooKeeper 3.9.5 and for Ringkeeper: yes, no, or the only TLS version that works
#   phrase      if the results differ, the words in docs/reference/certificates.md that describe the difference
set -euo pipefail
exec 3>&1 1>&2
# Loading the system's CA certificates would dominate the run time of each openssl command.
export SSL_CERT_FILE=/dev/null
secret=storesecret

expect() { echo "$1|$2|$3|$4|$5|${6:-}" >&3; }
client() { expect client "$1" "" "${@:2}"; }
keytool_batch() {
    java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC --add-exports java.base/sun.security.tools.keytool=ALL-UNNAMED \
        "$(dirname "$0")/Keytool.java"
}

# key NAME ALGORITHM [OPTION]
key() { openssl genpkey -quiet -algorithm "$2" ${3:+-pkeyopt "$3"} -out "$1.key"; }

# request NAME KEY: copies the key, and creates its signing request if there is none yet.
request() {
    [ "$1" = "$2" ] || cp "$2.key" "$1.key"
    [ -f "$2.csr" ] || openssl req -new -key "$2.key" -subj "/CN=$2" -out "$2.csr"
}

# root NAME KEY [EXTENSIONS]: a self-signed certificate, which is added to the trust store.
root() {
    request "$1" "$2"
    openssl x509 -req -in "$2.csr" -subj "/O=Example/CN=$1" -key "$1.key" -days 30 -extfile <(printf '%b' "${3-$authority}") -out "$1.crt"
    cat "$1.crt" >>roots.pem
    cp "$1.crt" "$1.chain"
}

# issue NAME KEY ISSUER EXTENSIONS [OPTION...]: without extensions the certificate has version 1.
# The variable `subject` replaces the subject, and `mask` selects its string type.
issue() {
    request "$1" "$2"
    printf '%b' "$4" >extensions
    local csr=(-in "$2.csr" -subj "${subject:-/O=Example/CN=$1}")
    if [ -n "${mask:-}" ]; then
        printf '%s\n' '[req]' distinguished_name=name "string_mask=$mask" '[name]' >mask.cnf
        openssl req -new -config mask.cnf -utf8 -key "$2.key" "${csr[@]:2}" -out masked.csr
        csr=(-in masked.csr)
    fi
    openssl x509 -req "${csr[@]}" -CA "$3.crt" -CAkey "$3.key" -days 30 \
        ${4:+-extfile extensions} "${@:5}" -out "$1.crt"
    if cmp -s "$3.crt" "$3.chain"; then cp "$3.crt" "$1.chain"; else cat "$3.crt" "$3.chain" >"$1.chain"; fi
}

authority='basicConstraints=critical,CA:TRUE'
leaf='basicConstraints=CA:FALSE'
any='extendedKeyUsage=anyExtendedKeyUsage'
t61=MASK:0x4 bmp=MASK:0x800

for curve in P-256 P-384 P-521 secp256k1; do key $curve EC ec_paramgen_curve:$curve; done
for name in other third; do key $name EC ec_paramgen_curve:P-256; done
key rsa RSA rsa_keygen_bits:2048
key rsa-1024 RSA rsa_keygen_bits:1024
key rsa-pss RSA-PSS rsa_keygen_bits:2048
key ed25519 ED25519
key ed448 ED448
openssl dsaparam -genkey -out dsa.key 1024

root ca other
for type in P-384 P-521 rsa rsa-1024 rsa-pss ed25519 ed448 dsa; do root ca-$type $type; done

# Client key algorithms.
for type in P-256 P-384 P-521 secp256k1 rsa rsa-1024 rsa-pss ed25519 ed448 dsa; do issue $type $type ca $leaf; done
for type in P-256 P-384 P-521 rsa ed25519; do client $type yes yes; done
client rsa-1024 yes no "RSA keys below 2,048 bits"
client rsa-pss yes no "RSASSA-PSS keys"
for type in secp256k1 ed448 dsa; do client $type no no; done

# CA signature algorithms.
signed() { issue "$1-$2" P-256 "$1" $leaf "-$2"; client "$1-$2" "${@:3}"; }
for issuer in ca ca-P-384 ca-P-521 ca-rsa; do
    for hash in sha256 sha384 sha512; do signed $issuer $hash yes yes; done
done
signed ca-rsa sha1 yes yes
signed ca-rsa md5 no no
signed ca-rsa sha224 1.2 no SHA-224
signed ca-rsa sha3-256 no no
signed ca sha1 yes no "ECDSA with SHA-1"
signed ca-rsa-1024 sha256 yes no "RSA keys below 2,048 bits"
signed ca-dsa sha256 no no
issue by-ed25519 P-256 ca-ed25519 $leaf
client by-ed25519 yes yes
issue by-ed448 P-256 ca-ed448 $leaf
client by-ed448 yes no Ed448
issue pss P-256 ca-rsa $leaf -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest
client pss yes yes
issue by-pss-key P-256 ca-rsa-pss $leaf -sigopt rsa_pss_saltlen:digest
client by-pss-key yes yes
issue pss-long-salt P-256 ca-rsa $leaf -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max
client pss-long-salt yes no rsa_pss_saltlen

# Extensions of the client's certificate.
extended() { issue "$1" P-256 ca "$2"; client "$1" "${@:3}"; }
extended version-1 "" yes yes
extended is-authority $authority yes yes
extended for-clients extendedKeyUsage=critical,clientAuth yes yes
extended for-servers extendedKeyUsage=serverAuth no no
extended for-anything $any yes yes
extended for-servers-and-anything $any,serverAuth yes yes
extended signs keyUsage=critical,digitalSignature yes yes
extended only-encrypts keyUsage=critical,keyEncipherment no yes keyUsage
extended netscape-server nsCertType=server no yes nsCertType
extended critical-policy certificatePolicies=critical,1.2.3.4 yes yes
extended critical-names subjectAltName=critical,URI:spiffe://example/a,email:a@example.com,DNS:a_b.example yes yes
extended critical-malformed subjectAltName=critical,DER:0500 no no
extended critical-lists crlDistributionPoints=critical,URI:file:/nowhere no no
extended critical-netscape nsCertType=critical,client no no
extended unknown 1.2.3.4=ASN1:NULL yes yes
extended critical-unknown 1.2.3.4=critical,ASN1:NULL no no
extended authority-critical-unknown "$authority\n1.2.3.4=critical,ASN1:NULL" no no
issue expired P-256 ca $any -days -1
client expired no no
issue version-1-P-521 P-521 ca-P-521 "" -sha512
client version-1-P-521 yes yes

# Chains.
below() { issue "below-$1" P-256 "$1" $leaf; client "below-$1" "${@:2}"; }
intermediate() { issue "$1" third "$2" "$3"; below "$1" "${@:4}"; }
intermediate middle ca-P-521 $authority,pathlen:0 yes yes
issue version-1-below-middle P-256 middle ""
client version-1-below-middle yes yes
issue authority-below-middle P-256 middle $authority
client authority-below-middle yes yes
issue too-deep P-384 middle $authority
below too-deep no no
intermediate no-authority ca $leaf no no
intermediate version-1-middle ca "" no no
intermediate middle-for-anything ca "$authority\n$any" yes yes
intermediate middle-for-servers ca "$authority\nextendedKeyUsage=serverAuth" yes no "intermediate authority"
intermediate middle-critical-unknown ca "$authority\n1.2.3.4=critical,ASN1:NULL" no no
intermediate middle-needs-policy ca "$authority\npolicyConstraints=critical,requireExplicitPolicy:0" no no
intermediate middle-cannot-sign ca "$authority\nkeyUsage=digitalSignature" no no
intermediate middle-inhibits ca "$authority\ninhibitAnyPolicy=critical,0" yes yes
intermediate middle-critical-lists ca "$authority\ncrlDistributionPoints=critical,URI:file:/nowhere" no no
# The issuer's name is a PrintableString here, and a UTF8String in the trust store.
printf '%s\n' '[req]' distinguished_name=name string_mask=default '[name]' >printable.cnf
cp ca.key printable.key
openssl req -x509 -config printable.cnf -key ca.key -subj /O=Example/CN=ca -out printable.crt
cp printable.crt printable.chain
issue below-printable P-256 printable "$leaf\nauthorityKeyIdentifier=none"
cp ca.crt below-printable.chain
client below-printable yes yes
# More candidate issuers with the same name than Ringkeeper verifies signatures for. Java accepts at most ten certificates.
issue crowded P-256 middle $leaf
subject=/O=Example/CN=middle issue decoy P-384 ca $authority
for _ in {1..40}; do cat decoy.crt; done | cat - middle.crt >crowded.chain
client crowded no no
issue middle-weak rsa-1024 ca $authority
issue below-middle-weak P-256 middle-weak $leaf -sha1
client below-middle-weak yes no "RSA keys below 2,048 bits"
issue middle-expired third ca $authority -days -1
below middle-expired no no

# Name constraints. named NAME ISSUER EXTENSIONS RESULTS...
named() { issue "$1" P-256 "$2" "$3"; client "$1" "${@:4}"; }
permitted='permitted;DNS:example.com,permitted;email:example.com,permitted;URI:example.com,permitted;IP:10.0.0.0/255.0.0.0'
issue limited third ca "$authority\nnameConstraints=critical,$permitted,excluded;DNS:secret.example.com"
client limited yes yes
inside=subjectAltName=DNS:a.example.com
named inside limited "$inside,email:a@example.com,URI:spiffe://example.com/a,IP:10.1.2.3\n$any" yes yes
named dns-outside limited subjectAltName=DNS:badexample.com no no
named dns-excluded limited subjectAltName=DNS:a.secret.example.com no no
named wildcard-excluded limited 'subjectAltName=DNS:*.example.com' yes no wildcard
named inner-wildcard-excluded limited 'subjectAltName=DNS:a.*.example.com' yes no wildcard
named email-outside limited $inside,email:a@example.org no no
named uri-outside limited $inside,URI:spiffe://example.org/example.com no no
named ip-outside limited $inside,IP:11.1.2.3 no no
subject=/CN=a.example.com named common-name-inside limited "" yes yes
subject=/CN=a.example.org named common-name-outside limited $leaf no no
subject=/CN=11.1.2.3 named common-name-ip-outside limited $leaf no no
subject=/CN=a.example.com/emailAddress=a@example.org named subject-email-outside limited $leaf no no
issue directory third ca "$authority\nnameConstraints=critical,permitted;dirName:name\n[name]\nO=Example"
named directory-inside directory $leaf yes yes
subject=/O=Other/CN=a named directory-outside directory $leaf no no
root limited-root P-384 "$authority\nnameConstraints=critical,permitted;DNS:example.com"
named outside-root limited-root subjectAltName=DNS:a.example.org yes no "entry of the trust store"
subject=/CN=alice named user-below-limited-root limited-root $leaf yes yes
# Permits the DNS name "a", followed by an empty entry.
intermediate malformed-constraints ca "$authority\nnameConstraints=critical,DER:3009a00730038201613000" no no
# Java removes a permitted subtree that a lower authority excludes. If it was the only one, Java permits all other names.
issue permits third ca "$authority\nnameConstraints=critical,permitted;DNS:example.com"
subject='/CN=Issuing CA' issue excludes P-384 permits "$authority\nnameConstraints=critical,excluded;DNS:example.com"
named nothing-permitted excludes subjectAltName=DNS:a.example.org yes no "another authority"

# Common names in the old string types, and those of intermediate authorities.
for case in t61:$t61 bmp:$bmp; do
    mask=${case#*:} subject=/CN=a.example.org named "${case%%:*}-outside" limited $leaf no no
    mask=${case#*:} subject=/CN=a.example.com named "${case%%:*}-inside" limited $leaf yes yes
done
mask=$t61 subject=/CN=11.1.2.3 named t61-ip-outside limited $leaf no no
mask=$t61 subject='/CN=Alice Smith' named t61-no-host limited $leaf yes yes
subject=/CN=a.example.org issue host-outside P-384 limited $authority
named below-host-outside host-outside $inside no no
subject='/CN=Issuing CA' issue no-host P-384 limited $authority
named below-no-host no-host $inside yes yes

# Certificates without a subject.
subject=/ named no-name limited $leaf no no
subject=/ named no-subject limited $inside no no
subject=/ named no-subject-critical-names limited subjectAltName=critical,DNS:a.example.com yes yes

# Subtrees that permit the DNS name "a", with a maximum or a minimum.
subtree() { printf %s "$authority\nnameConstraints=critical,DER:300aa0083006820161$1"; }
for case in maximum:810101:no minimum:800101:no minimum-zero:800100:yes; do
    IFS=: read -r name limit result <<<"$case"
    issue "$name" third ca "$(subtree "$limit")"
    named "below-$name" "$name" subjectAltName=DNS:a "$result" "$result"
done
root maximum-root P-384 "$(subtree 810101)"
named below-maximum-root maximum-root subjectAltName=DNS:a yes yes

# Spellings of a directory name.
admins() { printf %s "$authority\nnameConstraints=critical,$1;dirName:name\n[name]\nOU=Key Admins"; }
issue no-admins third ca "$(admins excluded)"
issue only-admins third ca "$(admins permitted)"
for case in 'plain:Key Admins' 'capitals:KEY ADMINS' 'doubled:Key  Admins' 'trailing:Key Admins ' 'wide:Ｋey Admins'; do
    mask=utf8only subject="/OU=${case#*:}/CN=a" named "excluded-${case%:*}" no-admins $leaf no no
    mask=utf8only subject="/OU=${case#*:}/CN=a" named "permitted-${case%:*}" only-admins $leaf yes yes
done
subject=/OU=KeyAdmins/CN=a named not-excluded no-admins $leaf yes yes
mask=$t61 subject='/OU=Key Admins/CN=a' named excluded-t61 no-admins $leaf yes no "another string type"
mask=$t61 subject='/OU=Key Admins/CN=a' named permitted-t61 only-admins $leaf no no
root admins-root P-384 "$(admins permitted)"
mask=$t61 subject='/OU=Key Admins/CN=a' named t61-below-root admins-root $leaf yes yes
# alias_of_ca NAME RESULTS...: a client whose issuer is another spelling of the name of ca.
alias_of_ca() {
    issue "$1" other ca $authority
    mask='' subject='' issue "below-$1" P-256 "$1" $leaf
    cp ca.crt "below-$1.chain"
    client "below-$1" "${@:2}"
}
mask=utf8only subject='/O=Ｅxample /CN=CA' alias_of_ca spelled-issuer yes yes
mask=$t61 subject=/O=Example/CN=ca alias_of_ca t61-issuer no no

# Key rollovers: an authority signs its new key with its old one.
subject=/O=Example/CN=middle issue rollover P-384 middle $authority
below rollover yes yes
issue too-deep-after-rollover P-521 rollover $authority
below too-deep-after-rollover no no
subject=/O=Example/CN=only-admins issue admins-rollover P-384 only-admins $authority
subject='/OU=Key Admins/CN=a' named inside-after-rollover admins-rollover $leaf yes yes
named outside-after-rollover admins-rollover $leaf no no
subject=/O=Example/CN=only-admins named self-issued-outside only-admins $leaf no no

# Authority key ids. Java compares them only with a root, and only in a chain that is in order.
wrong_id=authorityKeyIdentifier=DER:3003800101
extended wrong-key-id $wrong_id no no
extended wrong-serial authorityKeyIdentifier=DER:3003820101 no no
extended key-id-and-serial authorityKeyIdentifier=keyid,issuer:always yes yes
intermediate middle-wrong-key-id ca "$authority\n$wrong_id" no no
named wrong-key-id-below-middle middle $wrong_id yes yes
named wrong-key-id-out-of-order ca $wrong_id yes yes
cp middle.crt wrong-key-id-out-of-order.chain

# Policies. policy NAME EXTENSIONS CLIENT_POLICY RESULTS...
policy() { issue "$1" third ca "$authority\n$2"; named "below-$1" "$1" "certificatePolicies=$3" "${@:4}"; }
one=certificatePolicies=1.2.3.4 every=certificatePolicies=anyPolicy maps=policyMappings=1.2.3.4:1.2.3.5
needs=policyConstraints=critical,requireExplicitPolicy:0
policy from-any "$every\npolicyMappings=anyPolicy:1.2.3.4" 1.2.3.4 no no
policy to-any "$one\npolicyMappings=1.2.3.4:anyPolicy" 1.2.3.4 no no
policy from-any-without-policies policyMappings=anyPolicy:1.2.3.4 1.2.3.4 yes yes
policy other-policy $one 1.2.3.5 yes yes
policy needed "$one\n$needs" 1.2.3.4 yes yes
policy needed-other "$one\n$needs" 1.2.3.5 no no
policy needed-not-critical "$one\npolicyConstraints=requireExplicitPolicy:0" 1.2.3.5 no no
policy needed-next "$one\npolicyConstraints=requireExplicitPolicy:1" 1.2.3.5 no no
policy needed-later "$one\npolicyConstraints=requireExplicitPolicy:2" 1.2.3.5 yes yes
policy needed-any "$one\n$needs" anyPolicy yes yes
policy needed-any-inhibited "$one\n$needs\ninhibitAnyPolicy=critical,0" anyPolicy no no
policy needed-any-inhibited-not-critical "$one\n$needs\ninhibitAnyPolicy=0" anyPolicy yes yes
policy mapped "$one\n$needs\npolicyMappings=critical,1.2.3.4:1.2.3.5" 1.2.3.5 yes yes
policy mapped-away "$one\n$needs\n$maps" 1.2.3.4 no no
for case in 0:no 1:yes; do
    issue inhibits P-384 ca "$authority\n$every\n$needs,inhibitPolicyMapping:${case%:*}"
    issue maps third inhibits "$authority\n$one\n$maps"
    named "mapping-inhibited-${case%:*}" maps certificatePolicies=1.2.3.5 "${case#*:}" "${case#*:}"
done
qualified='@policy\n[policy]\npolicyIdentifier=1.2.3.4\nCPS=file:/nowhere'
extended qualified "certificatePolicies=$qualified" yes yes
extended critical-qualified "certificatePolicies=critical,$qualified" no no
named critical-qualified-without-policies middle "certificatePolicies=critical,$qualified" yes yes

# A certificate with the name of a trusted CA but a different key.
cp third.key impostor.key
openssl req -x509 -key impostor.key -subj /O=Example/CN=ca -out impostor.crt
cp impostor.crt impostor.chain
below impostor no no

# Trust store entries that are not ordinary CA certificates.
root pinned P-384 $leaf
client pinned yes yes
below pinned no no
root unmarked P-384 subjectKeyIdentifier=hash
below unmarked no no
root cannot-sign P-384 "$authority\nkeyUsage=digitalSignature"
below cannot-sign no no
request root-version-1 P-384
openssl x509 -req -in P-384.csr -key P-384.key -days 30 | tee root-version-1.{crt,chain} >>roots.pem
below root-version-1 yes yes

# Key stores and trust stores from openssl.
pem() { cat "$2" "$3.crt" >"$1.pem"; expect keyStore "$1.pem" "${@:4}"; }
for type in P-256 P-384 P-521 rsa; do pem $type $type.key $type "" yes yes; done
pem ed25519 ed25519.key ed25519 "" no yes "more PEM"
pem sec1 <(openssl ecparam -name prime256v1; openssl ec -in P-256.key) P-256 "" no yes "more PEM"
pem pkcs1 <(openssl rsa -in rsa.key -traditional) rsa "" no yes "more PEM"
pem no-public-point <(openssl ec -in P-256.key -no_public | openssl pkcs8 -topk8 -nocrypt) P-256 "" yes yes
pem pbes1 <(openssl pkcs8 -topk8 -in rsa.key -v1 PBE-SHA1-3DES -passout pass:$secret) rsa $secret yes yes
pem pbes2 <(openssl pkcs8 -topk8 -in rsa.key -passout pass:$secret) rsa $secret no yes "more PEM"
pem dek-info <(openssl rsa -in rsa.key -traditional -aes128 -passout pass:$secret) rsa $secret no no
windows() { printf '\xef\xbb\xbf'; sed 's/$/\r/' "$1"; }
pem windows <(windows P-256.key) P-256 "" yes yes
pem indented <(sed 's/^/  /' P-256.key) P-256 "" no yes "more PEM"
pem latin-1 <(printf 'friendlyName: M\xfcller\n'; cat P-256.key) P-256 "" yes yes

p12() { openssl pkcs12 -export -in "$2.pem" -certfile ca.crt -passout "pass:$3" -out "$1.p12" "${@:4}"; }
p12 default P-521 $secret
p12 legacy rsa $secret -legacy
p12 sha512-mac P-256 $secret -macalg sha512
p12 no-mac P-256 $secret -nomac
p12 clear-certificates P-256 $secret -certpbe NONE
for name in default legacy sha512-mac no-mac clear-certificates; do expect keyStore $name.p12 $secret yes yes; done
p12 no-password P-256 ""
expect keyStore no-password.p12 "" yes yes
expect keyStore default.p12 wrong no no

windows ca.crt >ca-windows.pem
expect trustStore ca-windows.pem "" yes yes
openssl x509 -in ca.crt -text -out ca-text.pem
expect trustStore ca-text.pem "" yes yes
openssl x509 -in ca.crt -trustout -out ca-trusted.pem
expect trustStore ca-trusted.pem "" yes yes
openssl x509 -in ca.crt -addreject clientAuth -out ca-rejected.pem
expect trustStore ca-rejected.pem "" yes no -addreject
openssl pkcs12 -export -nokeys -in ca.crt -passout pass:$secret -out ca-openssl.p12
expect trustStore ca-openssl.p12 $secret no yes "openssl pkcs12"
# Trust stores with only a key entry, whose issuer must not be trusted. The client is P-256.
expect trustStore default.p12 $secret no no
expect trustStore sha512-mac.p12 $secret no yes "only private keys"
openssl pkcs12 -export -in ca.crt -inkey ca.key -passout pass:$secret -out ca-key.p12
expect trustStore ca-key.p12 $secret no yes "only private keys"

# Stores and certificates from keytool.
store() { echo "-keystore $1 -storetype $([[ $1 = *.jks ]] && echo JKS || echo PKCS12) -storepass $secret"; }
pair() { echo "-genkeypair $(store "$1") -keypass $secret -alias ${alias:-own} -dname CN=$1 -keyalg ${*:2}"; }
copy() { echo "-importkeystore -srckeystore $1 -srcstorepass $secret $(store "$2" | sed 's/-\(key\)*store/-dest\1store/g')"; }
sign() { echo "-gencert $(store "$2") -alias own -rfc -infile P-256.csr -outfile $1.crt ${*:3}"; }
{
    for curve in 256 384 521; do pair ec-$curve.p12 EC -groupname secp${curve}r1 -ext bc:c; done
    pair ec.jks EC
    pair rsa.p12 RSA -keysize 2048 -ext bc:c
    pair rsa.jks RSA -keysize 2048
    pair rsa-1024.p12 RSA -keysize 1024
    pair rsa-pss.p12 RSASSA-PSS -keysize 2048 -ext bc:c
    pair ed25519.p12 Ed25519 -ext bc:c
    pair ed448.p12 Ed448
    pair dsa.p12 DSA
    pair mixed.p12 EC
    alias=second pair mixed.p12 DSA
    echo "-genseckey $(store mixed.p12) -alias secret -keyalg AES -keysize 128"
    for file in mixed.p12 trust.p12 trust.jks; do echo "-importcert -noprompt $(store $file) -alias ca -file ca.crt"; done
    for type in ec-256 ec-384 ec-521 rsa rsa-pss ed25519; do
        echo "-exportcert $(store $type.p12) -alias own -rfc -file keytool-$type.chain"
        sign keytool-$type $type.p12
    done
    copy default.p12 issued-key.jks
    for file in ca-key.jks ca-key-and-other.{jks,p12}; do copy ca-key.p12 "$file"; done
    for file in ca-key-and-other.{jks,p12}; do echo "-importcert -noprompt $(store "$file") -alias other -file ca-rsa.crt"; done
    sign keytool-pss rsa.p12 -sigalg RSASSA-PSS
    sign keytool-sha512 ec-256.p12 -sigalg SHA512withECDSA -ext eku=anyExtendedKeyUsage
} | keytool_batch
cat keytool-*.chain >>roots.pem
cp keytool-rsa.chain keytool-pss.chain
cp keytool-ec-256.chain keytool-sha512.chain
for type in ec-256 ec-384 ec-521 rsa rsa-pss ed25519 pss sha512; do
    cp P-256.key keytool-$type.key
    client keytool-$type yes yes
done
for file in ec-{256,384,521}.p12 ec.jks rsa.p12 rsa.jks ed25519.p12 mixed.p12; do expect keyStore "$file" $secret yes yes; done
expect keyStore rsa-1024.p12 $secret yes no "RSA keys below 2,048 bits"
expect keyStore rsa-pss.p12 $secret yes no "RSASSA-PSS keys"
expect keyStore ed448.p12 $secret no no
expect keyStore dsa.p12 $secret no no
for file in trust.p12 trust.jks mixed.p12; do expect trustStore $file $secret yes yes; done
for file in issued-key.jks ca-key-and-other.{jks,p12}; do expect trustStore "$file" $secret no no; done
expect trustStore ca-key.jks $secret no yes "only private keys"
