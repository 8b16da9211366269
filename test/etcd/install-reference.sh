#!/usr/bin/env bash
# Unpacks the etcd of Debian unstable into node_modules/.cache/etcd, for the comparison with Kvorum.
# It needs apt with Debian's keyring, no root, and changes nothing else on the system.
set -euo pipefail
target="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/node_modules/.cache/etcd"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial none "$target"
touch status

mirror=$(awk '$1 == "URIs:" { print $2; exit }' /etc/apt/sources.list.d/debian.sources 2>/dev/null || true)
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keyring] ${mirror:-http://deb.debian.org/debian} sid main" >sources.list

apt_get() {
  apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Acquire::Languages=none -o Dir::Cache="$work" \
    -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts="$work/none" \
    -o Dir::State::Lists="$work/lists" -o Dir::State::status="$work/status" "$@"
}
apt_get update
apt_get download etcd-server
dpkg-deb --fsys-tarfile etcd-server_*.deb | tar --extract --directory="$target" --strip-components=3 ./usr/bin/etcd
"$target/etcd" --version | sed -n 1p
