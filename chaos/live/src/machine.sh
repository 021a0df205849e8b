# The programs that a machine of `machines.rs` imitates: sh -e machine.sh PROGRAM ARGUMENT...
# $ROOT has a directory for each machine, under its name and under its address.

UNITS=/etc/systemd/system

# boot PROGRAM: runs in a new mount namespace, in the machine's directory.
boot() {
  # The mounts of other tests must not stay alive in this namespace.
  for point in $(cut -d' ' -f5 /proc/self/mountinfo | grep -e '^/tmp/' -e "^${ROOT%/*}/" | sort -r); do
    case "$PWD/ $1" in *"$point"/*) ;; *) umount -lc "$point" || true ;; esac
  done
  mkdir -p var/lib var/log mnt programs
  if [ ! -e etc/fstab ]; then
    cp -a /etc/passwd /etc/group /etc/alternatives /etc/ld.so.cache etc
    touch etc/fstab programs/farshore
    for name in ssh scp systemctl journalctl; do printf '#!/bin/sh\nexec sh -e %s %s "$@"\n' "$PWD/machine.sh" $name >programs/$name; done
    chmod +x programs/*
  fi
  mount --bind "$1" programs/farshore
  mount --rbind programs /usr/local/bin
  for directory in etc var mnt; do mount --bind $directory /$directory; done
  for directory in /run /sbin; do mount -t tmpfs none $directory; done
  ln -s /usr/local/bin/farshore /sbin/mount.farshore
  setsid sleep 3600 </dev/null >/dev/null 2>&1 &
  echo $! >holder
  export HOME="$PWD"
  [ ! -e $UNITS/enabled ] || for name in $(ls $UNITS/enabled); do start "$name"; done
}

ssh() {
  home=$(realpath "$ROOT/${1#root@}")
  shift
  exec nsenter --target "$(cat "$home/holder")" --mount --net env -i -C "$home" ROOT="$ROOT" HOME="$home" \
    PATH=/usr/local/bin:/usr/bin:/bin AWS_EC2_METADATA_DISABLED=true sh -ec "$*"
}

scp() {
  (umask 077 && ssh "${1%%:*}" cat "${1#*:}" >"$2/${1##*/}")
}

# start UNIT: runs the last ExecStart of the unit and its drop-ins with their last EnvironmentFile, and starts what it wants.
start() (
  name=${1%.service}
  file=$UNITS/$(echo "$name" | sed 's/@.*/@/').service
  settings=$(cat "$file" "$file".d/*.conf | sed "s/%i/${name#*@}/g")
  if ! grep -qs farshore "/proc/$(cat "/run/$name" 2>/dev/null || echo 0)/cmdline"; then
    variables=$(echo "$settings" | sed -n 's/^EnvironmentFile=-//p' | tail -1)
    command=$(echo "$settings" | sed -n 's/^ExecStart=//p' | tail -1)
    env -i -C / AWS_EC2_METADATA_DISABLED=true setsid sh -ac "[ ! -e '$variables' ] || . '$variables'; exec $command" </dev/null >>"$HOME/$name.log" 2>&1 &
    echo $! >"/run/$name"
  fi
  for wanted in $(echo "$settings" | grep ^Wants= | grep -o 'farshore[^ ]*'); do start "$wanted"; done
)

stop() {
  pid=$(cat "/run/$1" 2>/dev/null) && kill "$pid" 2>/dev/null || return 0
  while grep -qs farshore "/proc/$pid/cmdline"; do sleep 0.1; done
}

systemctl() {
  verb=$1
  shift
  for unit; do
    case $verb in
      enable) [ "$unit" = --now ] || { mkdir -p $UNITS/enabled && touch "$UNITS/enabled/$unit" && start "$unit"; } ;;
      disable) rm -f "$UNITS/enabled/$unit" ;;
      start) start "$unit" ;;
      stop) stop "$unit" ;;
      *) exit 1 ;;
    esac
  done
}

# journalctl -u UNIT -n LINES
journalctl() { tail -n "$4" "$HOME/$2.log"; }

"$@"
