#!/usr/bin/env bash
# Installs the Debian package of scripts/package.sh in a container with systemd, and checks HTTPS and the files in
# /etc/peat-mesh, before and after they change.
# Needs root, systemd-nspawn (Debian: systemd-container), curl and openssl. The container has the programs of this machine, but
# neither its settings nor a network.
set -euo pipefail
packages=$(realpath "${CARGO_TARGET_DIR:-$(dirname "$0")/../target}/packages")

skip() {
    echo "skipped: $*" | tee -a "${SKIPS_FILE:-/dev/null}"
    exit
}
unshare --mount --net --pid --fork true 2>/dev/null || skip "cannot create network namespaces for a container with systemd"
command -v systemd-nspawn >/dev/null || skip "systemd-nspawn is not installed"
# So that no mount outlasts this script.
[ "${1:-}" = --unshared ] || exec unshare --mount "$0" --unshared

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; umount --lazy "$work" || true; rmdir "$work"' EXIT
root=$work/root
mount -t tmpfs tmpfs "$work" || skip "cannot mount a tmpfs for a container with systemd"
mkdir -p "$work"/{upper,scratch} "$root"/{usr,etc,var/lib/dpkg}
mount -t overlay -o "lowerdir=/usr,upperdir=$work/upper,workdir=$work/scratch" overlay "$root/usr" ||
    skip "cannot mount an overlay for a container with systemd"
rm -f "$root/usr/sbin/policy-rc.d"
cp "$packages"/peat-mesh-node_*_"$(dpkg --print-architecture)".deb "$root/node.deb"
# With an id, systemd enables no services at its first start.
openssl rand -hex 16 >"$root/etc/machine-id"
systemd-nspawn --quiet --directory "$root" --machine "peat-$$" --private-network --register=no --keep-unit --link-journal=no \
    --console=pipe --boot systemd.unit=basic.target </dev/null >"$work/boot.log" 2>&1 &
container=$!

inside() { nsenter --all --target "$(pgrep --parent "$container" --exact systemd)" env -i PATH=/usr/sbin:/usr/bin "$@"; }
set -E
trap 'echo "FAIL in line $LINENO: $BASH_COMMAND"; cat "$work/boot.log"; inside journalctl --no-pager --lines 40' ERR

eventually() { # <command…>
    for _ in {1..120}; do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 1
    done
    "$@"
}

# Like certbot: new files in a folder of root, and links to them.
issue() { # <number>
    install -d -m 700 "$root"/etc/acme/{archive,live}
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj "/CN=node $1" -addext subjectAltName=IP:127.0.0.1 \
        -out "$root/etc/acme/archive/cert$1.pem" -keyout "$root/etc/acme/archive/key$1.pem" 2>/dev/null
    for file in cert key; do ln -sf "../archive/$file$1.pem" "$root/etc/acme/live/$file.pem"; done
}
serves() { inside curl -fsS -m 10 -o /dev/null --cacert "/etc/acme/archive/cert$1.pem" https://127.0.0.1:8081/api/v1/health; }
serves_http() { inside curl -fsS -m 10 -o /dev/null http://127.0.0.1:8081/api/v1/health; }
process() { inside systemctl show --value --property MainPID peat-mesh-node; }
install_package() { inside dpkg --log /dev/null --force-depends --install /node.deb >>"$work/boot.log" 2>&1; }

eventually inside systemctl is-active basic.target
install_package
inside peat-mesh-node secret >"$root/etc/peat-mesh/secret"
echo PEAT_DISCOVERY=none >"$root/etc/peat-mesh/node.env"
inside systemctl enable --quiet --now peat-mesh-node
eventually serves_http
[ "$(inside systemctl is-active peat-mesh-node-tls || true)" = inactive ]
echo "ok: HTTP without a certificate"

settings=$root/etc/peat-mesh
has_rule() { inside journalctl --unit peat-mesh-node --grep "the rule of orders.*$1"; }
node_reads() { inside nsenter --target "$(process)" --mount --setuid "$(inside stat -c %u "/proc/$(process)")" --setgid 65534 cat "$1"; }
lacks() { ! node_reads "$1"; }
write() { install -D -m 600 /dev/stdin "$settings/$1"; }
echo PEAT_APPLY_FILE=/etc/peat-mesh/typo.yaml >>"$settings/node.env"
inside systemctl restart peat-mesh-node
eventually inside journalctl --unit peat-mesh-node --grep 'typo.yaml cannot be read: No such file'
eventually inside sh -c '! systemctl is-active peat-mesh-node-tls'
echo "ok: the node names a missing file"

echo 'collections: {orders: {rule: {read: doc.driver == auth.name}}}' | write 'my mesh.yaml'
echo 0123456789abcdef0123456789abcdef | write metrics-token
echo '{"keys": []}' | write sso/keys.json
echo unnamed | write unnamed
cat >"$settings/node.env" <<'END'
PEAT_DISCOVERY=none
PEAT_APPLY_FILE=/etc/peat-mesh/my mesh.yaml
PEAT_METRICS_TOKEN_FILE=/etc/peat-mesh/metrics-token
PEAT_ROLES=ops: admin
PEAT_JWT_ISSUERS='a: issuer=http://127.0.0.1:9/a audience=a keys=/etc/peat-mesh/sso/keys.json;
  b: issuer=http://127.0.0.1:9/b audience=b roles=a\b client=b secret_file="/etc/peat-mesh/sso/client" keys=/srv/etc/peat-mesh/keys'
END
inside systemctl start peat-mesh-node
eventually has_rule driver
inside curl -fsS -m 10 -o /dev/null -H "authorization: Bearer $(cat "$settings/metrics-token")" http://127.0.0.1:8081/metrics
copies=/run/peat-mesh-tls/etc
inside grep -qzF "keys=$copies/sso/keys.json;   b: issuer=http://127.0.0.1:9/b audience=b roles=a\\b client=b \
secret_file=\"$copies/sso/client\" keys=/srv/etc/peat-mesh/keys" "/proc/$(process)/environ"
node_reads $copies/sso/keys.json >/dev/null
[ "$(stat -c %a "$settings")" = 700 ]
[ -z "$(inside find /run -name unnamed)" ]
[ -z "$(inside setpriv --reuid 65534 --regid 65534 --clear-groups sh -c 'find /run /etc -name "*token" -readable 2>/dev/null; true')" ]
echo "ok: the node reads the files that node.env names, and other users cannot"

before=$(process)
echo 'collections: {orders: {rule: {read: doc.owner == auth.name}}}' | write 'my mesh.yaml'
echo late | write sso/client
rm "$settings/sso/keys.json"
eventually has_rule owner
eventually node_reads $copies/sso/client
eventually lacks $copies/sso/keys.json
[ "$(process)" = "$before" ]
echo "ok: a changed, a new and a removed file, without a restart"

issue 1
printf '%s\n' PEAT_TLS_CERT=/etc/acme/live/cert.pem PEAT_TLS_KEY=/etc/acme/live/key.pem >>"$root/etc/peat-mesh/node.env"
inside systemctl restart peat-mesh-node
eventually serves 1
[ "$(inside stat -c %u "/proc/$(process)")" != 0 ]
[ -z "$(inside setpriv --reuid 65534 --regid 65534 --clear-groups sh -c 'find /run /etc -name "*key*" -type f -readable 2>/dev/null; true')" ]
echo "ok: HTTPS with a key that other users cannot read"

before=$(process)
issue 2
eventually serves 2
[ "$(process)" = "$before" ]
echo "ok: a renewed certificate, without a restart"

install_package
[ "$(process)" != "$before" ]
eventually serves 2
inside systemctl kill --signal KILL peat-mesh-node
eventually serves 2
issue 3
eventually serves 3
echo "ok: another renewal after an upgrade and a crash"

sed -i s,live/key.pem,live/missing.pem, "$root/etc/peat-mesh/node.env"
inside systemctl restart peat-mesh-node
eventually inside journalctl --unit peat-mesh-node --grep 'missing.pem cannot be read'
echo "ok: the node names a missing key"

sed -i s,live/missing.pem,live/key.pem, "$root/etc/peat-mesh/node.env"
inside systemctl restart peat-mesh-node
eventually serves 3
inside dpkg --log /dev/null --remove peat-mesh-node >>"$work/boot.log" 2>&1
[ -z "$(inside find /run -name tls.key -o -name metrics-token)" ]
echo "PASS: HTTPS and the files of root work under systemd, and the removal of the package leaves no copy"
