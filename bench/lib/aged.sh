# shellcheck shell=bash
# A file that was written in many small pieces, beside a fresh copy of it. Sourced by bench/data.

# Copying stays paused, so nothing that was merged is deleted, and no deletions disturb the reads.
aged() {
  local peer=farshore at=$dir/mnt-farshore
  if [ -n "$(trouble_of farshore)" ]; then
    missing aged "$(trouble_of farshore)"
    return
  fi
  part aged-created timed 1 bounded "$long" cp "$top/big" "$at/written"
  part aged-writes fio_on written --rw=randwrite --norandommap --bs=4k --io_size="$((writes * 4))k" --end_fsync=1
  part aged-merged wait_merged written
  part aged-copied timed 1 bounded "$long" cp "$at/written" "$at/fresh"
  read_both aged-bucket read_cold --rw=read --bs=1M
  fill_cache farshore written fresh
  read_both aged-read read_cached --rw=read --bs=1M
  read_both aged-random-read read_cached "${random_reads[@]}"
}

# read_both NAME COMMAND OPTION...: three times by turns, each time by a client that has nothing in memory.
read_both() {
  local name=$1 command=$2 round file empty=()
  shift 2
  [ "$name" != aged-bucket ] || empty=(empty)
  for round in 1 2 3; do
    for file in $(in_turn written fresh); do
      begin_anew farshore "${empty[@]}"
      take_turn "$name-$file-$round" "$command" "$file" "$@"
    done
  done
}
