# shellcheck shell=bash
# Builds two commits, measures a world of one of them, and writes the table. Sourced by bench/compare.

# Directories with the programs, by `old` and `new`.
declare -A builds=()

# build WHICH COMMIT: in a work tree of its own, which both commits use in turn, so that what they share is compiled once.
build() {
  local commit to program
  commit=$(git rev-parse --verify --short "$2^{commit}")
  to=$kept/$commit-$profile
  builds[$1]=$to
  [ ! -f "$to/topology.toml" ] || return 0
  say "building $2 ($commit)"
  if [ -d "$tree" ]; then git -C "$tree" checkout --quiet --force --detach "$commit"; else git worktree add --detach "$tree" "$commit" >&2; fi
  (cd "$tree" && CARGO_TARGET_DIR=$kept/target cargo build --profile "$profile" -p farshore -p farshore-bench -p farshore-engine)
  mkdir -p "$to"
  for program in farshore farshore-bench farshore-engine; do cp "$kept/target/$profile/$program" "$to/"; done
  # Last: it says that the build is whole.
  cp "$tree/topology.toml" "$to/"
}

end_world() {
  unmount_peers
  [ -z "$world" ] || [ ! -f "$world/world.json" ] || farshore down --purge >&2
  [ "$dir" = "$top" ] || [ -n "${BENCH_KEEP:-}" ] || rm -rf --one-file-system "$dir"
  world='' dir=$top
}

# measure WHICH: all that was chosen, in a new world of this build.
measure() {
  local which=$1 callers what topology=topology.toml
  bin=${builds[$which]} dir=$top/$which-$round
  world=$dir/world
  mkdir "$dir"
  [ ! -f "$bin/topology.toml" ] || topology=$bin/topology.toml
  if start_world "$topology"; then
    for callers in 1 256; do
      ! wanted creates || part "creates-$callers-$which-$round" by_sessions creates "$callers"
      for what in lookups stats; do
        ! wanted reads || part "$what-$callers-$which-$round" by_sessions "$what" "$callers"
      done
    done
    ! wanted sessions || part "sessions-$which-$round" driver creates --callers 256 --sessions 64 --seconds "$seconds"
    ! wanted untar || part "untar-$which-$round" untar_in_mount
    ! wanted failover || part "failover-$which-$round" driver failover --kills "$kills" --farshore "$bin/farshore"
    # Last, because it leaves many files.
    ! wanted mirror || part "mirror-$which-$round" driver mirror --backlog "$backlog" --idle-seconds 0.1 --farshore "$bin/farshore"
  else
    missing "world-$which-$round" "the world did not start"
  fi
  end_world
  # The state is the same in each round.
  if wanted size && [ "$round" = 1 ]; then part "size-$which-$round" state_size; fi
}

untar_in_mount() {
  ln "$top/small.tar" "$dir/small.tar"
  mount_peer farshore || return 1
  untar farshore "$round"
}

state_size() {
  [ -x "$bin/farshore-engine" ] || { echo "$bin has no program farshore-engine" >&2; return 1; }
  bounded "$long" "$bin/farshore-engine" size --dir "$top" --files "$files"
}

figure() { [ ! -f "$parts/$1.json" ] || key "$parts/$1.json" "$2"; }

# figures PART KEY: a line for each round that has figures of both builds: old, new.
figures() {
  local round old new
  for round in $(seq "$rounds"); do
    old=$(figure "$1-old-$round" "$2")
    new=$(figure "$1-new-$round" "$2")
    if [ -n "$old" ] && [ -n "$new" ]; then echo "$old $new"; fi
  done
}

# row WHAT TITLE PART KEY: the medians, and the median of the rounds' ratios, if WHAT was chosen.
row() {
  local all old new
  wanted "$1" || return 0
  shift
  all=$(figures "$2" "$3")
  if [ -z "$all" ]; then
    echo "| $1 | not run | not run | |"
    return
  fi
  old=$(cut -d ' ' -f 1 <<<"$all" | median)
  new=$(cut -d ' ' -f 2 <<<"$all" | median)
  awk -v title="$1" -v old="$old" -v new="$new" -v ratio="$(awk '$1 > 0 { print $2 / $1 }' <<<"$all" | median)" '
    function shown(number) { return sprintf(number < 10 ? "%.2f" : number < 100 ? "%.1f" : "%.0f", number) }
    BEGIN { printf "| %s | %s | %s | %.2f |\n", title, shown(old), shown(new), ratio }'
}

table() {
  local what
  printf '# Before and after\n\n'
  printf 'Builds %s (before) and %s (after), by turns in one run. Rounds, each with a new world of either: %s. ' \
    "$(basename "${builds[old]}")" "$(basename "${builds[new]}")" "$rounds"
  printf 'Medians of the rounds, and of their ratios; see [how to read it](../README.md).\n\n'
  printf '| | before | after | after : before |\n|---|---|---|---|\n'
  for what in creates:creates reads:lookups reads:stats; do
    row "${what%:*}" "${what#*:}, 1 caller, /s" "${what#*:}-1" ops_per_second
    row "${what%:*}" "${what#*:}, 256 callers, /s" "${what#*:}-256" ops_per_second
  done
  row sessions "creates, 256 callers over 64 sessions, /s" sessions ops_per_second
  row mirror "a mirror catches up with $backlog creates, /s" mirror mirror_creates_per_second
  row mirror "changelog bytes of a create, 1 caller" mirror changelog_bytes_of_a_create_by_one_caller
  row mirror "changelog bytes of a create, 256 callers" mirror changelog_bytes_of_a_create_by_many_callers
  row untar "\`tar x\` of $tar_files small files, s" untar seconds
  row failover "the leader killed $kills times: median until the next create, ms" failover p50_ms
  row failover "the longest of them, ms" failover max_ms
  row size "state of $files files, bytes each" size page_bytes_per_file_without_undo
  row size "the same with all before-images" size page_bytes_per_file
  about_comparison
}

about_comparison() {
  local failed name
  printf '\n| about | |\n|---|---|\n'
  printf '| date | %s |\n| cpu | %s |\n| cores | %s |\n' "$(date -u +%Y-%m-%dT%H:%M:%SZ)" "$(processor)" "$(nproc)"
  printf '| disk | %s |\n| load average before, after | %s, %s |\n' "$(disk_of "$top")" "$load_before" "$(cut -d ' ' -f 1-3 /proc/loadavg)"
  printf '| parts | %s |\n| seconds a load | %s |\n' "$chosen" "$seconds"
  for failed in "$parts"/*.failed; do
    name=$(basename "$failed" .failed)
    [ ! -f "$failed" ] || printf "\nNot run: \`%s\`: %s\n" "$name" "$(tr '\n' ' ' <"$failed")"
  done
}

write_comparison() {
  local out
  out=${BENCH_OUT:-bench/results}/$(date -u +%Y-%m-%d)-before-after.md
  mkdir -p "$(dirname "$out")"
  table >"$top/table"
  cp "$top/table" "$out"
  say "written: $out"
  cat "$out"
}
