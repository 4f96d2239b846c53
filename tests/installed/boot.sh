#!/bin/sh
# boot.sh ROOT FOLDER...: in new namespaces, become the systemd of the folder ROOT. It sees each FOLDER of this machine, read-only.
set -eu
root=$1
shift
mount --bind "$root" "$root"
cd "$root"
for folder in "$@"; do
    mount --bind -o ro "$folder" ".$folder"
done
mount -t proc proc proc
# Where these two are read-only, systemd changes no setting of the kernel and no device.
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for device in full null random tty urandom zero; do
    touch "dev/$device"
    mount --bind "/dev/$device" "dev/$device"
done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . former
umount --lazy /former
exec setpriv --bounding-set -mknod,-sys_module,-sys_rawio,-sys_time,-syslog env -i container=test /lib/systemd/systemd
