# shellcheck shell=bash
# One round: copies between the buckets, then files on mounts. Sourced by bench/data.
#
# Peers take turns part by part, and in every other round in the opposite order, because the machine's speed changes from minute to minute.

end_round() {
  local peer
  for peer in "${!mount_pid[@]}"; do end_mount "$peer"; done
  stop_juicefs
  [ -z "$world" ] || [ ! -f "$world/world.json" ] || farshore down --purge >&2
  [ "$dir" = "$top" ] || [ -n "${BENCH_KEEP:-}" ] || rm -rf --one-file-system "$dir"
  world='' dir=$top
}

copies_of_round() {
  both_remotes
  # What could not be written is not owed, which the next line finds.
  owe "$top/big" demo:/copied || true
  copy_by_turns 4MiB $((mib << 20))
  owe -r "$top/small" demo:/small || true
  copy_by_turns 4KiB $((mib << 16)) --max-size 64k
}

# copy_by_turns BLOCKS BYTES OPTION...: the options choose the same blocks for rclone that the worker finds owed.
copy_by_turns() {
  local blocks=$1 bytes=$2 who
  shift 2
  if ! all_owed "$bytes"; then
    for who in worker rclone; do
      missing "copy-$blocks-$who-$round" "eu-west owes $(key "$dir/owed" bytes_first) bytes, not $bytes"
    done
    return
  fi
  for who in $(in_turn rclone worker); do
    rest
    case $who in
      rclone) by_rclone "copy-$blocks-rclone-$round" "$blocks" "$@" ;;
      worker) part "copy-$blocks-worker-$round" worker_copy_of "$bytes" ;;
    esac
  done
}

# Waits until the mirror knows of every block that was written.
all_owed() {
  for _ in $(seq 100); do
    driver synced --once >"$dir/owed" && [ "$(key "$dir/owed" bytes_first)" = "$1" ] && return
    sleep 0.1
  done
  return 1
}

# When the ledger is asked first, the worker may have copied some blocks already.
worker_copy_of() { worker_copy >"$dir/figures" && with bytes "$1" "$dir/figures"; }

mounts_of_round() {
  why_not=([juicefs]=$(no_juicefs))
  [ -n "${why_not[juicefs]}" ] || start_juicefs always || why_not[juicefs]="JuiceFS CE did not start"
  mkdir "$dir/mnt-plain"
  # JuiceFS has no other region to copy to.
  farshore replication pause demo --for 24h --reason "a measurement" >&2 || why_not[farshore]="copying could not be paused"
  begin_mount farshore
  begin_mount juicefs
  if wanted files; then whole_files; fi
  if wanted log; then log; fi
  if wanted seekdir; then seekdir; fi
  # Its writes take longer than all other parts together.
  if wanted aged && [ "$round" = 1 ]; then aged; fi
}

# by_turns NAME COMMAND...: each peer's turn to run the command in its directory, $at.
by_turns() {
  local name=$1 peer at
  shift
  for peer in $(in_turn plain farshore juicefs); do
    at=$dir/mnt-$peer
    take_turn "$name-$peer-$round" with_memory "$peer" "$@"
  done
}

# take_turn PART COMMAND...: by $peer.
take_turn() {
  local why
  why=$(trouble_of "$peer")
  if [ -n "$why" ]; then
    missing "$1" "$why"
  else
    rest
    part "$@"
  fi
}

# What a client has left to do in the background must not slow down the next one. So this waits until four fifths of the processors are idle,
# for 10 s at most.
rest() {
  local busy total busy_after total_after
  sync
  for _ in $(seq 20); do
    read -r busy total < <(ticks)
    sleep 0.5
    read -r busy_after total_after < <(ticks)
    [ $(((busy_after - busy) * 5)) -gt $((total_after - total)) ] || return 0
  done
}

whole_files() {
  by_turns write fio_on big --rw=write --bs=1M --end_fsync=1
  fill_cache farshore big
  fill_cache juicefs big
  by_turns read read_cached big --rw=read --bs=1M
  by_turns random-read read_cached big "${random_reads[@]}"
  by_turns files-4kB small_files 4000 "$files"
  by_turns remove remove_files 4000 "$files"
  by_turns files-180kB small_files 180000 "$((files / 4))"
  by_turns random-write random_writes
}

# Each job reads a sixteenth of the file, so that all peers read the same places, and none twice. A slow one is stopped after a minute.
random_reads=(--rw=randread --bs=4k --direct=1 --numjobs=4 --io_size="$((mib * 64))k" --runtime=60)

# fio_on FILE OPTION...: its terse output has KiB, KiB/s, operations a second and milliseconds from field 6 on for reads, and from field 47 on
# for writes.
fio_on() {
  local file=$1
  shift
  [ -n "${program[fio]}" ] || { no_program fio >&2; return 1; }
  bounded "$long" "${program[fio]}" --name=part --filename="$at/$file" --size="${mib}M" --ioengine=psync --thread --fallocate=none \
    --group_reporting --minimal --terse-version=3 "$@" >"$dir/fio" || return 1
  awk -F ';' '$1 == 3 {
    at = $6 > 0 ? 6 : 47
    printf "{\"bytes\":%.0f,\"ops_per_second\":%d,\"seconds\":%.3f}\n", $at * 1024, $(at + 2), $(at + 3) / 1000
  }' "$dir/fio" | grep .
}

# read_cold FILE OPTION...: the kernel has nothing of any file.
read_cold() { forget && fio_on "$@"; }

forget() { sync && echo 3 >/proc/sys/vm/drop_caches; }

# read_cached FILE OPTION...: the same, and the client's cache on disk has all of the file.
read_cached() {
  is_cached "$peer" "$1" || { echo "the client's cache on disk does not have the whole file" >&2; return 1; }
  read_cold "$@"
}

# What Farshore merges afterwards is not in the figures, and must not slow down the next peer.
random_writes() {
  fio_on big --rw=randwrite --bs=4k --io_size="$((mib * 16))k" --end_fsync=1 || return 1
  [ "$peer" != farshore ] || wait_merged big >&2 || true
}

# Waits until a file of Farshore has no small extents left to merge.
wait_merged() { driver merged --ino "$(bounded 60 stat -c %i "$dir/mnt-farshore/$1")" --at-most "$long"; }

small_files() { bounded "$long" "$bin/farshore-bench" tree --out "$at/files-$1" --files "$2" --size "$1"; }

remove_files() { timed "$2" bounded "$long" rm -r "$at/files-$1"; }

# A log of lines of 100 bytes, then the same log from the bucket.
log() {
  by_turns log fio_on log --size=$((lines * 100)) --rw=write --bs=100 --fdatasync=1
  begin_anew farshore empty
  begin_anew juicefs empty
  by_turns log-read read_log
}

read_log() { forget && timed 1 bounded "$long" cat "$at/log"; }

# Names are created without the mounts, by many callers, because one program would need minutes.
seekdir() {
  local count=100000
  mkdir "$dir/mnt-plain/names"
  (cd "$dir/mnt-plain/names" && seq -f 'file-%06.0f' "$count" | xargs touch)
  driver names --names "$count" --out names >&2 || true
  [ -n "${why_not[juicefs]:-}" ] || run_juicefs mdtest --no-usage-report --threads 100 --dirs 1 --depth 0 --files $((count / 100)) \
    --cache-dir "$dir/juicefs-cache" "$(redis_url always)" /names >"$dir/juicefs-mdtest.log" 2>&1 || true
  by_turns seekdir jumps
}

jumps() {
  local names=$at/names
  # The tree that JuiceFS makes.
  [ "$peer" != juicefs ] || names+=/test-dir.0-0/mdtest_tree.0
  bounded "$long" "$bin/farshore-bench" jumps "$names"
}
