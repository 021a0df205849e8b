# shellcheck shell=bash
# Mounts of Farshore and JuiceFS CE with a cache on disk. Sourced by bench/data, bench/small and bench/far.
#
# Both buffer at most 300 MiB, have caches of the same size, leave a tenth of the disk free, and verify the checksum of each 32 KiB that they
# read from their cache. Both merge small writes in the background.

# Seconds that a mount may take to appear or to end.
mount_max=60

farshore_options=()
juicefs_options=(--no-usage-report --backup-meta 0 --buffer-size 300 --free-space-ratio 0.1 --verify-cache-checksum extend)

# By peer. The plain directory is no mount, and has neither.
declare -A mount_pid=() why_not=()

# begin_mount PEER: notes why if it cannot.
begin_mount() {
  local at=$dir/mnt-$1 cache=$dir/cache-$1
  [ -z "${why_not[$1]:-}" ] || return 0
  mkdir -p "$at" "$cache"
  case $1 in
    farshore)
      "$bin/farshore" mount demo "$at" --cache-dir "$cache" --cache-size "${cache_mib}MiB" --dir "$world" "${farshore_options[@]}" \
        >>"$dir/$1.log" 2>&1 &
      ;;
    juicefs)
      "${program[juicefs]}" mount "${juicefs_options[@]}" --cache-dir "$cache" --cache-size "$cache_mib" "$(redis_url always)" "$at" \
        >>"$dir/$1.log" 2>&1 &
      ;;
    floor) "$bin/farshore-bench" floor "$top/source" "$at" >>"$dir/$1.log" 2>&1 & ;;
  esac
  mount_pid[$1]=$!
  for _ in $(seq $((mount_max * 10))); do
    is_mounted "$at" && return
    kill -0 "${mount_pid[$1]}" 2>/dev/null || break
    sleep 0.1
  done
  why_not[$1]="it could not be mounted: $(tail -n 1 "$dir/$1.log")"
}

# Why a peer cannot take its turn; nothing if it can. Below a mount that has ended lies a directory of the disk.
trouble_of() {
  if [ -n "${why_not[$1]:-}" ]; then
    echo "${why_not[$1]}"
  elif [ "$1" != plain ] && ! is_mounted "$dir/mnt-$1"; then
    echo "its mount has ended: $(tail -n 1 "$dir/$1.log")"
  fi
}

# Does not touch the directory: that would hang on a mount whose process is stuck.
is_mounted() { grep -q " $1 " /proc/self/mountinfo; }

end_mount() {
  local pid=${mount_pid[$1]:-} at=$dir/mnt-$1 left
  [ -n "$pid" ] || return 0
  ! is_mounted "$at" || bounded "$mount_max" umount "$at" || umount -l "$at" || true
  if ! has_ended "$pid" "$mount_max"; then
    for left in $(processes_of "$1"); do kill -9 "$left" || true; done
  fi
  wait "$pid" || true
  unset "mount_pid[$1]"
}

# begin_anew PEER [empty]: the client has nothing in memory then; with `empty` it has no cache on disk either.
begin_anew() {
  [ -n "${mount_pid[$1]:-}" ] || return 0
  end_mount "$1"
  [ $# = 1 ] || rm -rf --one-file-system "$dir/cache-$1"
  begin_mount "$1"
}

# fill_cache PEER FILE...: the cache on disk has all of the files then, and the client nothing in memory. A client may end before it has
# written what it has fetched, so that it must be asked again.
fill_cache() {
  local peer=$1
  [ -n "${mount_pid[$peer]:-}" ] || return 0
  for _ in 1 2 3; do
    warm_up "$@" >&2 || true
    begin_anew "$peer"
    ! is_cached "$@" || return 0
  done
  say "the cache of $peer does not hold ${*:2}"
}

# The `warmup --check` of both clients says how much of the files is in the cache, in percent.
is_cached() { [ "$1" = plain ] || warm_up "$1" --check "${@:2}" 2>&1 | grep -E '\(100(\.0)?%\)' >/dev/null; }

# warm_up PEER [--check] FILE...
warm_up() {
  local peer=$1 words=() word
  shift
  for word in "$@"; do
    case $word in --*) words+=("$word") ;; *) words+=("$dir/mnt-$peer/$word") ;; esac
  done
  case $peer in
    farshore) bounded "$long" "$bin/farshore" warmup "${words[@]}" ;;
    juicefs) run_juicefs warmup "${words[@]}" ;;
  esac
}

# with_memory PEER COMMAND...: adds to the figures the most memory that the processes of the peer's mount had meanwhile.
with_memory() {
  local pid pids
  pids=$(processes_of "$1")
  shift
  # The kernel forgets the peak so far.
  for pid in $pids; do echo 5 >"/proc/$pid/clear_refs"; done
  "$@" >"$dir/figures" || return 1
  with mount_memory_bytes "$(for pid in $pids; do cat "/proc/$pid/status"; done | peak_bytes)" "$dir/figures"
}

peak_bytes() { awk '/^VmHWM/ { kib += $2 } END { if (kib) printf "%.0f", kib * 1024; else print "null" }'; }

# The process of a peer's mount and its children; none for the plain directory.
processes_of() {
  local pid=${mount_pid[$1]:-}
  [ -n "$pid" ] || return 0
  echo "$pid"
  grep -ls "^PPid:[[:space:]]*$pid\$" /proc/[0-9]*/status | cut -d / -f 3 || true
}
