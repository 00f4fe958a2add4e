# shellcheck shell=sh
# Certificates and keys. Works with OpenSSL 1.0.2 and later. Needs persist.sh.
# An empty pass phrase keeps openssl from prompting for that of an encrypted key.

print_certificates() { sed -n '/-----BEGIN CERTIFICATE-----/,/-----END CERTIFICATE-----/p' "$1"; }

print_labels() { sed -n 's/^-----BEGIN \([A-Z0-9 ]*\)-----.*/\1/p' "$1"; }

unwritable_directories() {
    for file in "$1" "$(readlink -f "$1")"; do test -w "${file%/*}/" || echo "${file%/*}/"; done
}

# FLAG. The command lines of the processes that have it.
api_servers() { grep -ls -e "--etcd-$1=" /proc/[0-9]*/cmdline; }

# CMDLINE FLAG
flag_value() { tr '\0' '\n' < "$1" | sed -n "s/^--etcd-$2=//p" | tail -n 1; }

client_pairs() {
    for file in "$1/healthcheck-client.crt" "${1%/*}/apiserver-etcd-client.crt"; do
        if [ -f "$file" ]; then printf '%s\n' "$file" "${file%.crt}.key"; fi
    done
    for file in "$1"/admin-*-key.pem "$1"/node-*-key.pem; do
        if [ -f "$file" ] && [ "$1" = /etc/ssl/etcd/ssl ]; then printf '%s\n' "${file%-key.pem}.pem" "$file"; fi
    done
    for process in $(api_servers certfile); do
        cert=$(flag_value "$process" certfile) key=$(flag_value "$process" keyfile)
        if [ -n "$cert" ] && [ -n "$key" ]; then printf '%s\n' "$cert" "$key"; fi
    done 2> /dev/null
}

api_server_ca_files() {
    for process in $(api_servers cafile); do flag_value "$process" cafile; done 2> /dev/null
}

# PATH PID. Field 22 of `stat` is the start of the process, in hundredths of a second since boot.
replaced_since_start() {
    ticks=$(sed 's/.*) //' "/proc/$2/stat" 2> /dev/null | cut -d ' ' -f 20)
    test -n "$ticks" || return 0
    started=$(($(date +%s) - $(cut -d . -f 1 /proc/uptime) + ticks / 100 + 2))
    test "$(stat -L -c %Y "$1")" -gt "$started" || return 0
    for kept in "$1".before-*; do
        if [ -f "$kept" ] && [ "$(stat -c %Z "$kept")" -gt "$started" ]; then echo "$kept"; break; fi
    done
}

print_public_key() {
    if ! command -v openssl > /dev/null; then echo no-openssl; return; fi
    openssl pkey -passin pass: -in "$1" -pubout 2> /dev/null || :
}

# KEY raw|digest. Signs the input. Not synced: its files are temporary.
sign() {
    set -e
    input=$(mktemp)
    trap 'rm -f "$input" "$input.sig"' EXIT
    cat > "$input"
    if [ "$2" = raw ]; then
        openssl pkeyutl -sign -rawin -passin pass: -inkey "$1" -out "$input.sig" -in "$input"
    else
        openssl dgst -sha256 -passin pass: -sign "$1" -out "$input.sig" "$input"
    fi
    openssl base64 -in "$input.sig"
}

# PATH OWNER OPTION... openssl prints its progress as errors.
generate_key() {
    set -e
    path=$1 owner=$2
    shift 2
    if [ -s "$path" ]; then return; fi
    make_directory "${path%/*}"
    if ! errors=$(umask 077; openssl genpkey "$@" -out "$path.new" 2>&1); then
        echo "$(openssl version) cannot run genpkey $*: $(printf '%s\n' "$errors" | head -n 1)" >&2
        exit 1
    fi
    if [ -n "$owner" ]; then chown "$owner" "$path.new"; fi
    rename_durably "$path.new" "$path"
}

# ADDRESS PAGE KEY. The input is the client's certificate, followed by its chain.
# In TLS 1.3 a server rejects a client's certificate only after the handshake, so a request must follow.
# The caller compares the server's certificate with the expected one, so no CA of the host is loaded.
# Not synced: its file is temporary.
tls_request() {
    chain=$(mktemp) || exit 1
    trap 'rm -f "$chain"' EXIT
    cat > "$chain"
    page=$2
    set -- openssl s_client -ign_eof -connect "$1" -cert "$chain" -key "$3" -pass pass:
    if [ "$(grep -c -e '-BEGIN ' "$chain")" -gt 1 ]; then set -- "$@" -cert_chain "$chain"; fi
    if command -v timeout > /dev/null; then set -- timeout 15 "$@"; fi
    printf 'GET %s HTTP/1.0\r\n\r\n' "$page" | SSL_CERT_FILE=/dev/null SSL_CERT_DIR=/dev/null "$@" 2>&1
    echo "exit status $?"
}
