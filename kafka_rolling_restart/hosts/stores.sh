#!/bin/sh
# Opens a node's TLS key stores and trust stores, as its next start would. It writes nothing.
# `facts.py` sends this script after `look.sh` and `configuration.sh`, whose functions it uses.
#
# Passwords and private keys never leave the host, and are never on a command line. They pass through
# `printf`, which is part of the shell, through pipes, and through the environment of keytool and openssl.
# shellcheck disable=SC2154 # the variables of look.sh and configuration.sh
# shellcheck disable=SC2016 # awk and the inner shells expand their own variables

# Reads the syntax of java.util.Properties from lines that begin with F, and arguments of --override from
# lines that begin with O. With `wanted`, it prints that value. Otherwise, it prints the settings that
# matter for TLS, with a number in place of each secret: equal secrets get the same number.
PROPERTIES='
function unescaped(text,    result, at, sign, code, i) {
    result = ""
    while ((at = index(text, "\\")) > 0) {
        result = result substr(text, 1, at - 1)
        sign = substr(text, at + 1, 1)
        text = substr(text, at + 2)
        if (sign == "u") {
            code = 0
            for (i = 1; i <= 4; i++)
                code = code * 16 + index("123456789abcdef", tolower(substr(text, i, 1)))
            text = substr(text, 5)
            sign = sprintf("%c", code > 0 && code < 127 ? code : 127)
        } else if (index("tnrf", sign) && sign != "") {
            sign = substr("\t\n\r\f", index("tnrf", sign), 1)
        }
        result = result sign
    }
    return result text
}
function keep(name, value) {
    sub(/^[ \t\n\r\f]+/, "", value)
    sub(/[ \t\n\r\f]+$/, "", value)
    values[name] = value
}
function finish(    name, value) {
    if (line != "") {
        match(line, /^([^\\=: \t\f]|\\.)*/)
        name = substr(line, 1, RLENGTH)
        value = substr(line, RLENGTH + 1)
        sub(/^[ \t\f]*[=:]?/, "", value)
        keep(unescaped(name), unescaped(value))
    }
    line = ""
}
/^F/ {
    part = substr($0, 2)
    sub(/\r$/, "", part)
    sub(/^[ \t\f]+/, "", part)
    if (line == "" && part ~ /^[#!]/) next
    line = line part
    if (match(part, /\\+$/) && RLENGTH % 2) line = substr(line, 1, length(line) - 1)
    else finish()
}
/^O/ {
    finish()
    if ((at = index($0, "=")) > 0) keep(substr($0, 2, at - 2), substr($0, at + 1))
}
END {
    if (wanted != "") {
        printf "%s", values[wanted]
        exit
    }
    for (name in values) {
        value = values[name]
        plain = name
        sub(/^listener[.]name[.][a-z0-9_-]+[.]/, "", plain)
        is_pem = plain ~ /^ssl[.](keystore[.](key|certificate[.]chain)|truststore[.]certificates)$/
        is_secret = is_pem || plain ~ /^ssl[.](keystore|truststore|key)[.]password$/
        if (!is_secret && plain !~ public) continue
        gsub(/[\t\n\r\f]/, is_secret && !is_pem ? "\177" : " ", value)
        if (index(value, "${")) print "reference", name
        else if (value ~ /[^ -~]/) print "unusual", name
        else if (!is_secret || value == "") print "set", name, value
        else print "set", name, (value in numbers ? numbers[value] : numbers[value] = ++count)
    }
}'
PUBLIC='^(node[.]id|process[.]roles|(advertised[.])?listeners|listener[.]security[.]protocol[.]map'
PUBLIC=$PUBLIC'|(inter[.]broker|control[.]plane)[.]listener[.]name|security[.](inter[.]broker[.]protocol|providers)'
PUBLIC=$PUBLIC'|controller[.](listener[.]names|quorum[.]voters)|ssl[.](key|trust)store[.](type|location)'
PUBLIC=$PUBLIC'|ssl[.](client[.]auth|engine[.]factory[.]class|endpoint[.]identification[.]algorithm))$'

# read_properties NAME: print the value of a setting, or without a NAME, all that may leave the host
read_properties() {
    { printf '%s\n' "$properties" | sed 's/^/F/' && printf '%s\n' "$overrides" | sed 's/^/O/'; } |
        awk -v "wanted=$1" -v "public=$PUBLIC" "$PROPERTIES"
}

# value_of NAME: the value of a setting; nothing without a NAME
value_of() {
    [ -z "$1" ] || read_properties "$1"
}

# find_node PID: sets `properties` and `is_owner`, and what `find_launch` sets
find_node() {
    node=$1
    find_launch "$node"
    properties=$text
    is_owner=yes
    is_other || [ "${owner%% *}" = "$me" ] || is_owner=
}

# find_keytool PROGRAM UNIT: set `keytool` to that of the Java for the next start, if it may be run
find_keytool() {
    find_javas "$1" "$2"
    keytool=$(readlink -e -- "$(printf '%s\n' "$javas" | head -n 1)")
    keytool=$(readlink -e -- "${keytool%/java}/keytool") # a link could change before it is run
    [ "${keytool%/bin/keytool}" != "$keytool" ] && [ -x "$keytool" ] &&
        { [ -n "$is_owner" ] || is_safe "$keytool" "${keytool%/bin/keytool}/lib"; } || keytool=
}

# with_passwords INPUT COMMAND...: run a command as the owner, with the passwords in its environment
with_passwords() {
    input=$1
    shift
    printf '%s\n' "$store_password" "$key_password" "$input" | as_owner 30 / sh -c '
        IFS= read -r STORE_PASSWORD
        IFS= read -r KEY_PASSWORD
        export STORE_PASSWORD KEY_PASSWORD
        exec "$@"' sh "$@"
}

run_keytool() {
    with_passwords "" "$keytool" -J-Xmx32m -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC \
        -J-XX:-UsePerfData -J-Duser.language=en "$@" 2>&1
}

# pem_blocks LABEL: print each block of the input that has this label, without spaces, in one line
pem_blocks() {
    tr -d ' \t\r\n' | grep -o -e "-BEGIN$1--*[A-Za-z0-9/+=]*--*END$1" | cut -d - -f 3- |
        sed 's/^-*//; s/-.*//'
}

say_certificates() {
    pem_blocks CERTIFICATE | sed 's/^/certificate /'
}

# say_failure OUTPUT: why keytool failed
say_failure() {
    say failed "$(printf '%s\n' "$1" | grep -m 1 '^keytool error' | head -c 300)"
}

# locate LOCATION: print a path to a store. The node's unit may have mounts that only its process sees.
locate() {
    case $1 in
        /*) as_owner 2 / test ! -e "$1" -a -e "/proc/$node/root$1" && printf %s "/proc/$node/root" ;;
        *) printf %s "/proc/$node/cwd/" ;;
    esac
    printf '%s\n' "$1"
}

# has_usual_groups: does the process have all groups of its user? Otherwise, the next one may get more.
has_usual_groups() {
    for group_id in $(id -G "${owner%% *}"); do
        case " ${owner#* } " in *" $group_id "*) ;; *) return 1 ;; esac
    done
}

# is_readable PATH: otherwise, print why not
is_readable() {
    if complaint=$(as_owner 2 / head -c 1 -- "$1" 2>&1 > /dev/null); then
        say changed "$(as_owner 2 / stat -L -c %Z -- "$1")"
        return
    fi
    state=hidden
    case $complaint in
        *"No such file"*) [ ! -d "/proc/$node/root/" ] && is_private "$1" || state=missing ;;
        *"Permission denied"*) has_access_of_owner && has_usual_groups && state=denied ;;
        *"Is a directory"*) state=directory ;;
    esac
    # An upgrade may have replaced the working directory, and it is closed to us if our group differs.
    case $1 in
        "/proc/$node/cwd/"*)
            case $(as_owner 2 / readlink "/proc/$node/cwd") in "" | *" (deleted)") state=hidden ;; esac
            ;;
    esac
    say file "$state"
    return 1
}

# is_private PATH: may a unit have its own files there, as with PrivateTmp= and LoadCredential=?
is_private() {
    case $1 in /tmp/* | /var/tmp/* | /run/*) ;; *) return 1 ;; esac
}

# open_java_store ROLE TYPE PATH HAS_PASSWORD
open_java_store() {
    listing=$(run_keytool -list -rfc -storetype "$2" -keystore "$3" ${4:+-storepass:env STORE_PASSWORD}) ||
        { say_failure "$listing" && return; }
    printf '%s\n' "$listing" | awk '
        /^Entry type: / { print "entry", $3 }
        /^-----END CERTIFICATE/ { print "certificate", block; is_inside = 0 }
        is_inside { sub(/\r$/, ""); block = block $0 }
        /^-----BEGIN CERTIFICATE/ { is_inside = 1; block = "" }'
    [ "$1" = key ] || return
    # Tools encrypt the keys of a PKCS12 file, which begins with this byte, with the store's password.
    [ "$key_password" = "$store_password" ] && [ "$(as_owner 2 / head -c 1 -- "$3")" = 0 ] && return
    # Java needs every key of the store. With the type PKCS12, keytool would ignore the key's password.
    [ "$2" != PKCS12 ] || set -- "$1" JKS "$3"
    printf '%s\n' "$listing" | sed -n '/^Alias name: /h; /^Entry type: PrivateKeyEntry/{g;s/^Alias name: //p;}' |
        grep -v '^-' | # keytool takes -J for an option of its JVM, wherever it stands
        while IFS= read -r name; do
            request=$(run_keytool -certreq -alias "$name" -storetype "$2" -keystore "$3" \
                -storepass:env STORE_PASSWORD -keypass:env KEY_PASSWORD) || say_failure "$request"
        done
}

# open_pem_key TEXT: print the kind of its private key, and the public half if openssl can read it
open_pem_key() {
    for label in "ENCRYPTED PRIVATE KEY" "PRIVATE KEY" ""; do
        [ -n "$label" ] || break
        block=$(printf '%s\n' "$1" | pem_blocks "$(say "$label" | tr -d ' ')" | head -n 1)
        [ -z "$block" ] || break
    done
    case $label:$1 in
        :*"PRIVATE KEY"*) say key other && return ;;
        :*) say key none && return ;;
        ENCRYPTED*) say key encrypted ;;
        *) say key plain ;;
    esac
    key=$(say "-----BEGIN $label-----" && say "$block" | fold -w 64 && say "-----END $label-----")
    result=$(with_passwords "$key" openssl pkey -pubout -passin env:KEY_PASSWORD 2>&1)
    case $result in *"bad decrypt"*) say failed bad decrypt ;; esac
    printf '%s\n' "$result" | pem_blocks PUBLICKEY | sed 's/^/public /'
}

# open_store ROLE TYPE LOCATION PASSWORD KEY_PASSWORD CERTIFICATES KEY: the last four are names of settings
open_store() {
    store_password=$(value_of "$4")
    key_password=$(value_of "${5:-$4}")
    if [ -z "$3" ]; then
        value_of "$6" | say_certificates
        [ "$1" != key ] || open_pem_key "$(value_of "$7")"
        return
    fi
    store=$(locate "$3")
    is_readable "$store" || return
    if [ "$2" = PEM ]; then
        pem=$(as_owner 2 / head -c 4194304 -- "$store") || { say file hidden && return; }
        printf '%s\n' "$pem" | say_certificates
        [ "$1" != key ] || open_pem_key "$pem"
    elif [ -n "$keytool" ]; then
        open_java_store "$1" "$2" "$store" "$4"
    else
        say keytool missing
    fi
}

# list_inputs STORE...: print what changes with the properties, or with the file of a store
list_inputs() {
    printf '%s\n' "$properties" "$overrides"
    while [ $# -ge 7 ]; do
        [ -z "$3" ] || as_owner 2 / stat -L -c '%i %s %.9Z' -- "$(locate "$3")"
        shift 7
    done
}

# --- The queries

# tls_settings PID: the settings that decide which stores a node opens
tls_settings() {
    find_node "$1"
    ! in_container "/proc/$1" || say container yes
    [ -z "$properties" ] || { read_properties "" && say readable yes; }
} 2> /dev/null

# tls_stores PID MARK PROGRAM UNIT STORE...: each STORE is the seven arguments of `open_store`. MARK is that
# of the last response: no store is opened if nothing has changed since.
tls_stores() {
    find_node "$1"
    [ -n "$properties" ] || return
    last_mark=$2 program=$3 unit=$4
    shift 4
    mark=$(list_inputs "$@" | cksum)
    say clock "$(date +%s)"
    say mark "$mark"
    [ "$mark" != "$last_mark" ] || return
    find_keytool "$program" "$unit"
    while [ $# -ge 7 ]; do
        say store
        report=$(open_store "$@")
        # Only 64 KiB of a response are kept, and a copy of Java's cacerts has several times as much.
        if [ "$1" = trust ] && [ "${#report}" -gt 24000 ]; then
            report=$(say "$report" | grep -Ev '^(certificate|entry) ' && say large yes)
        fi
        say "$report"
        shift 7
    done
} 2> /dev/null

# tls_served PID PROGRAM UNIT ADDRESS: the certificates that one of the node's own listeners presents now
tls_served() {
    find_node "$1"
    store_password='' key_password=''
    if command -v openssl > /dev/null; then
        as_owner 5 / openssl s_client -showcerts -connect "$4"
    else
        find_keytool "$2" "$3"
        [ -z "$keytool" ] || run_keytool -printcert -rfc -sslserver "$4"
    fi | say_certificates
} 2> /dev/null
