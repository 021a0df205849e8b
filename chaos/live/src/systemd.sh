# A machine of `machines.rs` that boots the real systemd: sh -e machine.sh PROGRAM ARGUMENT...
# It is a container whose files are a layer over those of the test machine, so $ROOT must lie on another file system than /. Only `ssh` and
# `scp` are imitated: they ask the other machine's systemd to run the command.

# boot PROGRAM: runs in a new mount namespace, in the machine's directory.
boot() {
  mkdir -p upper work root
  mount -t overlay root -o "lowerdir=/,upperdir=$PWD/upper,workdir=$PWD/work" root
  if [ ! -e root/usr/local/bin/farshore ]; then
    rm -rf root/etc/systemd/system/* root/etc/rc?.d root/etc/machine-id
    : >root/etc/fstab
    systemd-id128 new >root/etc/machine-id
    # systemd would empty /tmp, in which $ROOT may lie.
    ln -sf /dev/null root/etc/tmpfiles.d/tmp.conf
    mkdir root/etc/systemd/system/dbus.socket.d
    printf '[Socket]\nListenStream=%s/bus\n' "$PWD" >root/etc/systemd/system/dbus.socket.d/ssh.conf
    for name in ssh scp; do printf '#!/bin/sh\nexec sh -e %s %s "$@"\n' "$PWD/machine.sh" $name >root/usr/local/bin/$name; done
    chmod +x root/usr/local/bin/ssh root/usr/local/bin/scp
    touch root/usr/local/bin/farshore
  fi
  rm -f bus holder
  setsid sh -e machine.sh contain "$1" </dev/null >>boot.log 2>&1 &
  until [ -s holder ] && (ssh "${PWD##*/}" true) 2>/dev/null; do
    spawner=$(pgrep -x systemd-nspawn -P $!) && pgrep -x systemd -P "$spawner" >holder || true
    kill -0 $!
    sleep 0.2
  done
}

# contain PROGRAM: runs the container until it is killed. Each systemd needs a control group of its own.
contain() {
  trees=$(awk '$3 == "cgroup2" || $4 ~ /name=systemd/ { print $2 }' /proc/self/mounts)
  for tree in $trees; do mkdir "$tree/farshore-$$" && echo $$ >"$tree/farshore-$$/cgroup.procs"; done
  systemd-nspawn --quiet --directory root --machine "machine-$$" --hostname "${PWD##*/}" --register=no --keep-unit --link-journal=no \
    --console=passive --bind /dev/fuse --bind "$ROOT" --bind-ro "$1:/usr/local/bin/farshore" --boot -- --unit=multi-user.target || true
  for tree in $trees; do echo $$ >"$tree/cgroup.procs" && find "$tree/farshore-$$" -depth -type d -delete; done
}

# systemd-run works only inside a machine. systemd would expand the variables in an argument, so the command travels in a file.
ssh() {
  home=$(realpath "$ROOT/${1#root@}")
  [ -e /run/host/container-manager ] || exec nsenter --target "$(cat "$home/holder")" --all sh -e "$home/machine.sh" ssh "$@"
  shift
  command=$(mktemp -p "$home")
  printf '%s\n' "$*" >"$command"
  DBUS_SYSTEM_BUS_ADDRESS=unix:path=$home/bus systemd-run --quiet --pipe --wait --collect --property KillMode=process \
    --working-directory "$home" -E "ROOT=$ROOT" -E "HOME=$home" -E AWS_EC2_METADATA_DISABLED=true /bin/sh -e "$command"
}

scp() {
  (umask 077 && ssh "${1%%:*}" cat "${1#*:}" >"$2/${1##*/}")
}

"$@"
