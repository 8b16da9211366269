#!/usr/bin/env bash
# Boots a systemd that runs nothing but the service of Kvorum, and prints what it has done.
#
#   unshare --mount --net --pid --cgroup --ipc --uts --fork --kill-child systemd-machine.sh DIRECTORY
#
# Everything stays in these namespaces: the root file system is an overlay in memory, and the only
# network is loopback. Exits with 77 if the machine does not allow that. With `--probe` after the
# directory, it only finds that out. BUNDLED_KVORUM is the path of a built cmd/kvorum.js.
set -euo pipefail
directory=$1
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
root=$directory/root
trap 'exit 77' ERR

mkdir "$directory/memory" "$root"
mount -t tmpfs tmpfs "$directory/memory"
mkdir "$directory/memory/upper" "$directory/memory/work"
mount -t overlay -o "lowerdir=/,upperdir=$directory/memory/upper,workdir=$directory/memory/work" overlay "$root"
ip link set lo up
for each in run tmp dev; do mount -t tmpfs -o mode=755 tmpfs "$root/$each"; done
while read -r name major minor; do mknod -m 666 "$root/dev/$name" c "$major" "$minor"; done <<'END'
null 1 3
zero 1 5
full 1 7
random 1 8
urandom 1 9
tty 5 0
END
mkdir "$root"/dev/{shm,pts,mqueue,hugepages}
mount -t devpts -o newinstance,ptmxmode=0666 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
mount -t mqueue mqueue "$root/dev/mqueue"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t tmpfs tmpfs "$root/sys/fs/cgroup"
mkdir "$root/sys/fs/cgroup/systemd"
mount -t cgroup -o none,name=systemd,xattr systemd "$root/sys/fs/cgroup/systemd"
if [ "${2-}" = --probe ]; then exit; fi

# The service cannot see home directories, where the repository and Node.js may be.
mkdir -p "$root/opt/kvorum"
mount --rbind "$repository" "$root/opt/kvorum"
touch "$root/opt/node"
mount --bind "$(node -p process.execPath)" "$root/opt/node"
mkdir "$root/opt/built"
cp -r "$(dirname "$BUNDLED_KVORUM")" "$repository"/{package.json,ops} "$root/opt/built"
ln -s /opt/kvorum/node_modules "$root/opt/built"
cat > "$root/usr/local/bin/kvorum" <<'END'
#!/bin/sh
exec /opt/node /opt/built/cmd/kvorum.js "$@"
END
chmod 755 "$root/usr/local/bin/kvorum"

units=$root/etc/systemd/system
rm -rf "$units"
mkdir -p "$units"
for each in sysinit basic network-online shutdown; do
  printf '[Unit]\nDefaultDependencies=no\n' > "$units/$each.target"
done
printf '[Unit]\nDefaultDependencies=no\nWants=steps.service\n' > "$units/steps.target"
cat > "$units/steps.service" <<'END'
[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
ExecStart=/bin/bash /steps.sh
StandardOutput=append:/run/steps.log
ExecStopPost=/bin/touch /run/done
END

# The first commands are those at the top of the unit.
cat > "$root/steps.sh" <<'END'
export PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin
cd /root
openssl rand -base64 32 > secret
configure() {
  echo "{ \"auditLog\": \"/var/log/kvorum/audit.log\", \"listen\": \"$1:7201\", \"advertise\": \"machine-1:7201\" }"
}
configure 0.0.0.0 > kvorum.json
echo '127.0.1.1 machine-1' >> /etc/hosts
unit=/opt/kvorum/ops/systemd
install -D -m 644 "$unit/kvorum.sysusers" /etc/sysusers.d/kvorum.conf && systemd-sysusers &> /dev/null
install -m 644 "$unit/kvorum.service" /etc/systemd/system/
install -m 600 -o kvorum secret /etc/kvorum.secret
install -m 644 kvorum.json /etc/kvorum.json
systemctl daemon-reload && systemctl start kvorum

shown() { systemctl show kvorum --value --property "$1"; }
ready() {
  until curl -sf http://127.0.0.1:7101/readyz > /dev/null && [ "$(shown SubState)" != start-post ]; do
    if [ "$(shown SubState)" = auto-restart ]; then echo "ended with status $(shown ExecMainStatus)" && exit; fi
    sleep 0.2
  done
}
ready
echo "started on 0.0.0.0: $(systemctl is-active kvorum)"
echo "peer port: $(ss -Hltn 'sport = 7201' | awk '{ print $4 }')"
echo "written: $(kvorum put a 1)"
kvorum del --prefix a > /dev/null
pid=$(shown MainPID)
echo "user: $(stat -c %U "/proc/$pid")"
echo "capabilities: $(sed -n 's/^CapBnd:\s*//p' "/proc/$pid/status")"
echo "audit log: $(stat -c '%U %a' /var/log/kvorum/audit.log)"
echo "data directory: $(stat -c '%U %a' /var/lib/kvorum)"
echo "writes to /etc: $(nsenter --target "$pid" --mount touch /etc/x 2> /dev/null && echo yes || echo no)"
configure machine-1 > /etc/kvorum.json
kill -KILL "$pid"
while [ "$(shown NRestarts)" = 0 ] || [ "$(shown SubState)" = auto-restart ]; do sleep 0.2; done
ready
echo "after SIGKILL, on a host name: $(systemctl is-active kvorum)"
systemctl stop kvorum
echo "stopped: $(shown Result) $(shown ExecMainStatus)"

# The same machine again, from `kvorum init`.
rm /etc/kvorum.* /etc/systemd/system/kvorum.service
find /var/lib/kvorum -mindepth 1 -delete
cat > variables <<'FILE'
PLAIN = a$b c\d "e" `f` #g
QUOTED="a\$b\c" 'd\$e'
export EXPORTED='a$b "c' # a comment
FILE
mkdir kvorum-cluster && cp variables kvorum-cluster/kvorum.env
kvorum init n1=127.0.0.1 > /dev/null
export KVORUM_CONFIG=/root/kvorum-cluster/client.json
sh kvorum-cluster/n1/install.sh 2>&1 | tail -n 1
until curl -sf --cacert kvorum-cluster/ca.crt https://127.0.0.1:7143/readyz > /dev/null; do sleep 0.2; done
echo "written by the admin: $(kvorum put a 1 --timeout 30s)"
echo "secret files: $(stat -c '%U %a' /etc/kvorum.secret /etc/kvorum.key | sort -u)"
chosen() { grep -E '^(PLAIN|QUOTED|EXPORTED)=' | sort | paste -s -d '|'; }
echo "variables of the member: $(tr '\0' '\n' < "/proc/$(shown MainPID)/environ" | chosen)"
echo "variables of a shell: $(sh -ac '. /etc/kvorum.env; env' | chosen)"
systemd-run --quiet -p Type=oneshot -p EnvironmentFile=/root/variables -p StandardOutput=file:/run/variables env
echo "variables of systemd without init: $(chosen < /run/variables)"
restart() {
  systemctl reset-failed kvorum
  echo "$1" > /etc/kvorum.env
  systemctl restart kvorum 2> /dev/null && echo succeeds || echo fails
}
echo "a restart with an address of another machine: $(restart KVORUM_LISTEN=192.0.2.1:7201)"
systemctl stop kvorum
find /var/lib/kvorum -mindepth 1 -delete
echo "a restart without a majority: $(restart KVORUM_INITIAL_CLUSTER=n1=127.0.0.1:7201,n2=127.0.0.2:7201), $(ls /run/kvorum)"
systemctl stop kvorum
find /var/lib/kvorum -mindepth 1 -delete && touch /var/lib/kvorum/thesis.txt
systemctl start kvorum 2> /dev/null
echo "on the data of something else: $(shown SubState) $(shown ExecMainStatus)"
END

# A change of the root file system and not chroot, in which PrivateUsers= is not allowed.
export root
unshare --pid --mount --fork --kill-child bash -c '
  mount -t proc proc "$root/proc" && mount --bind "$root/proc/sys" "$root/proc/sys" &&
    mount -o remount,bind,ro "$root/proc/sys" && mkdir "$root/before" && cd "$root" && pivot_root . before &&
    umount --lazy /before && exec env -i container=kvorum PATH=/usr/bin:/usr/sbin \
    /lib/systemd/systemd --system --unit=steps.target --show-status=0' &
for _ in {1..500}; do
  if [ -e "$root/run/done" ]; then break; fi
  sleep 0.2
done
cat "$root/run/steps.log"
