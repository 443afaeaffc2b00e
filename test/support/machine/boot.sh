#!/bin/sh
# usage: boot.sh DIR NAME GROUP IMAGE TARGET
#
# Boots systemd in its own namespaces, except for the network, and in the control group GROUP. Call it in a new mount
# namespace. It ends when that systemd does, and killing it ends the machine.
#
# The machine's files are DIR/root if IMAGE is empty, and otherwise a copy-on-write view of IMAGE with DIR/disk. With the
# image /, the disk is in memory and starts with DIR/files, and the units in DIR/units replace those that are enabled here.
set -eu
dir=$1 name=$2 group=$3 image=$4 target=$5

if [ $$ != 1 ]; then
  mkdir -p "$dir/groups"
  mount --make-rprivate /
  mount -t cgroup2 cgroup2 "$dir/groups"
  mkdir -p "$dir/groups/$group"
  echo $$ >"$dir/groups/$group/cgroup.procs"
  umount "$dir/groups"
  exec unshare --cgroup --pid --mount --ipc --uts --fork --kill-child sh "$0" "$@"
fi

hostname "$name"
mkdir -p "$dir/disk" "$dir/root"
if [ -z "$image" ]; then
  mount --bind "$dir/root" "$dir/root"
else
  [ "$image" != / ] || mount -t tmpfs tmpfs "$dir/disk"
  mkdir -p "$dir/disk/upper" "$dir/disk/work"
  [ "$image" != / ] || cp -a "$dir/files/." "$dir/disk/upper/"
  mount -t overlay overlay -o "lowerdir=$image,upperdir=$dir/disk/upper,workdir=$dir/disk/work" "$dir/root"
fi
cd "$dir/root"
if [ "$image" = / ]; then
  mount -t tmpfs tmpfs etc/systemd/system
  cp "$dir"/units/* etc/systemd/system/
fi

# The kernel's settings belong to the real machine.
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,ro,bind proc/sys
[ ! -w proc/sys/kernel/pid_max ]
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs tmpfs tmp
mkdir -p run/systemd/system
for unit in systemd-udevd.service systemd-udev-trigger.service systemd-udevd-kernel.socket systemd-udevd-control.socket \
  systemd-sysctl.service systemd-modules-load.service systemd-random-seed.service systemd-hwdb-update.service \
  systemd-binfmt.service systemd-timesyncd.service systemd-firstboot.service systemd-machine-id-commit.service \
  systemd-remount-fs.service systemd-pstore.service systemd-networkd.service systemd-resolved.service systemd-update-utmp.service \
  systemd-tpm2-setup-early.service systemd-boot-random-seed.service systemd-journald-audit.socket systemd-logind.service \
  kmod-static-nodes.service dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
  sys-kernel-config.mount sys-fs-fuse-connections.mount proc-sys-fs-binfmt_misc.automount systemd-ask-password-console.path \
  systemd-ask-password-wall.path getty.target remote-fs.target swap.target e2scrub_reap.service e2scrub_all.timer \
  apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer fstrim.timer; do
  ln -s /dev/null run/systemd/system/$unit
done

mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/pts dev/shm dev/disk dev/disk/by-id
for device in null zero full random urandom tty; do
  touch dev/$device
  mount --bind /dev/$device dev/$device
done
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
ln -s /proc/self/fd/0 dev/stdin
ln -s /proc/self/fd/1 dev/stdout
ln -s /proc/self/fd/2 dev/stderr
mkdir -p .before
pivot_root . .before
umount -l .before
rmdir .before
# As on a real machine, services see later mounts. These mounts are already private, so nothing reaches the outside.
mount --make-rshared /
exec env -i container=unshare PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
  setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read /lib/systemd/systemd --system --unit="$target"
