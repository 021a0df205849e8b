# shellcheck shell=bash
# Emulated links with a delay, between two regions or in front of a server. Sourced by bench/far.

link_pids=()

# start_link ARGUMENT...: starts the program `delay`, and waits until it is ready. What it has printed is then in $dir/link.
start_link() {
  : >"$dir/link"
  "$tools/delay" "$@" >>"$dir/link" &
  link_pids+=($!)
  until [ -s "$dir/link" ]; do
    kill -0 "${link_pids[-1]}" 2>/dev/null || { say "the link could not be made"; return 1; }
    sleep 0.1
  done
}

stop_links() {
  [ ${#link_pids[@]} -gt 0 ] || return 0
  end_processes "${link_pids[@]}"
  link_pids=()
}

# start_apart ROUND_TRIP_MS: starts the usual deployment in $world, without a trash. Each region has a network namespace of its own, in which all ports are free.
start_apart() {
  sed 's/^# trash_days = 1/trash_days = 0/; s/^worker = true/worker = false/' topology.toml >"$dir/topology.toml"
  start_link "$1" "$dir/topology.toml"
  local near far region
  read -r near far <"$dir/link"
  echo "$near" >"$dir/namespace-us-east"
  echo "$far" >"$dir/namespace-eu-west"
  for region in us-east eu-west; do farshore_in "$region" up --region "$region" --topology "$dir/topology.toml" >&2; done
}

# inside REGION PROGRAM...: runs a program in a region of that deployment.
inside() { bounded "$long" nsenter --net="$(cat "$dir/namespace-$1")" "${@:2}"; }

farshore_in() { inside "$1" "$bin/farshore" "${@:2}" --dir "$world"; }

# mount_in REGION NAME OPTION...: mounts on $dir/mnt-NAME. The mount shows the volume's directory NAME, so no two mounts wait for each other.
mount_in() {
  farshore_in "$1" mount demo "$dir/mnt-$2" --region "$1" --subdir "/$2" --cache-dir "$dir/cache-$2" --background "${@:3}" >&2
  echo "$1" >"$dir/mounted-$2"
}

# unmount NAME: returns when everything is committed. Only a command in the mount's own namespace reaches its process.
unmount() { inside "$(cat "$dir/mounted-$1")" "$bin/farshore" umount "$dir/mnt-$1" >&2 && rm "$dir/mounted-$1"; }

# Ends the mounts and the processes of that deployment.
stop_apart() {
  local note region
  for note in "$dir"/mounted-*; do
    [ ! -f "$note" ] || unmount "${note##*/mounted-}" || umount -l "$dir/mnt-${note##*/mounted-}" || true
  done
  for region in eu-west us-east; do
    [ ! -f "$dir/namespace-$region" ] || farshore_in "$region" down --force --region "$region" >&2 || true
  done
}
