#!/bin/sh
# Installs a member's folder from `kvorum init` on this machine. Run it as root:
#
#   sh install.sh              the first run also starts the service
#   sh install.sh --no-start   starts nothing, as before a restore
#
# Later runs only replace the files. The running member reads its new secret and certificate by
# itself. A stopped member stays stopped: it may have been removed from its cluster.
set -eu
cd "$(dirname "$0")"

refuse() {
  echo "install.sh: $1" >&2
  exit 2
}

name_in() {
  sed -n 's/^[^/]*"name"[[:space:]]*:[[:space:]]*"\([^"]*\)".*/\1/p' "$1" | head -n 1
}

secrets_in() {
  sed 's/^[[:space:]]*//; s/[[:space:]]*$//; /^#$/d; /^# /d; /^$/d' "$1"
}

# Replaces a file in one step, so that a running member never reads half of it.
put() { # mode, owner, source, target
  install -D -m "$1" -o "$2" "$3" "$4.new"
  mv -f "$4.new" "$4"
}

case "$*" in
  '') start=yes ;;
  --no-start) start=no ;;
  *) refuse "unknown argument $*; the only one is --no-start" ;;
esac
[ "$(id -u)" = 0 ] || refuse 'run it as root'
for file in kvorum.json kvorum.secret kvorum.crt kvorum.key kvorum.access.json kvorum.service; do
  [ -f "$file" ] || refuse "$file is missing: copy the whole folder of the member"
done
(PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin && command -v kvorum > /dev/null) ||
  refuse 'systemd would not find the command kvorum: install it with npm install --global --prefix /usr/local'

name=$(name_in kvorum.json)
if [ -f /etc/kvorum.json ] && [ "$(name_in /etc/kvorum.json)" != "$name" ]; then
  refuse "this folder is for $name, but /etc/kvorum.json is that of another member. Delete that file if you mean it"
fi
# Clusters often have the same names, and this machine may have the last copy of its secret.
if [ -s /etc/kvorum.secret ] && ! secrets_in kvorum.secret | grep -qFf - /etc/kvorum.secret; then
  why='it is for another cluster, or this machine has missed a change of the secret'
  refuse "this folder has no secret of /etc/kvorum.secret: $why. Move that file away if you mean it"
fi
if [ -f /etc/systemd/system/kvorum.service ]; then start=no; fi
changed=
for file in kvorum.json kvorum.env; do
  if [ -f "$file" ] && ! cmp -s "$file" "/etc/$file"; then changed=yes; fi
done

put 644 root kvorum.sysusers /etc/sysusers.d/kvorum.conf
systemd-sysusers /etc/sysusers.d/kvorum.conf
# A restore needs the directory before the first start.
install -d -m 700 -o kvorum -g kvorum /var/lib/kvorum
put 600 kvorum kvorum.secret /etc/kvorum.secret
put 600 kvorum kvorum.key /etc/kvorum.key
if [ -f kvorum.env ]; then put 600 root kvorum.env /etc/kvorum.env; fi
for file in kvorum.crt kvorum.access.json kvorum.json; do put 644 root "$file" "/etc/$file"; done
put 644 root kvorum.logrotate /etc/logrotate.d/kvorum
put 644 root kvorum.service /etc/systemd/system/kvorum.service
systemctl daemon-reload

if [ "$start" = yes ]; then
  systemctl enable --now kvorum
  echo "$name is installed and started. Its log: journalctl -u kvorum"
elif ! systemctl is-active --quiet kvorum; then
  echo "$name is installed, and does not run. To start it: systemctl enable --now kvorum"
elif [ -n "$changed" ]; then
  echo "$name has its new files. Changed options apply from its next start: systemctl restart kvorum"
else
  echo "$name has its new files, and needs no restart"
fi
