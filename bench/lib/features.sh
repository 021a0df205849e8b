# shellcheck shell=bash
# The parts of bench/features. Each appends a table to $top/table.

# The callers of a full load.
many=256

# begin_deployment VARIANT: starts a new deployment with what the variant turns on, and nothing else.
begin_deployment() {
  local edits=''
  link_programs "$bin" "${binary[$1]:-${binary[farshore]}}"
  [ "$nodes" = 6 ] || edits+='/^\[region.eu-west\]/,/^$/d; /^mirrors/d;'
  [ "$nodes" != 1 ] || edits+='/"use-[bc]"/d;'
  [ "$1" != trash ] || edits+='s/^# trash_days = 1/trash_days = 1/;'
  sed "$edits" topology.toml >"$top/topology.toml"
  [ "$1" != audit ] || printf '\n[volume.demo.audit]\nkeep = "1d"\nreads = true\n' >>"$top/topology.toml"
  start_world "$top/topology.toml"
  case $1 in
    quotas)
      farshore quota set demo --path / --inodes 1000000000 >&2
      farshore quota set demo --uid 0 --inodes 1000000000 >&2
      farshore quota set demo --gid 0 --inodes 1000000000 >&2
      ;;
    snapshot)
      driver names --out old --names 1000 >&2
      farshore snapshot create demo old >&2
      ;;
  esac
}

end_deployment() {
  [ -d "$dir" ] || return 0
  end_mount juicefs
  stop_juicefs
  [ ! -d "$world" ] || farshore down --force >&2 || true
  rm -rf --one-file-system "$dir"
}

# cells TEXT...: a row of the table.
cells() { { printf '| %s ' "$@"; echo '|'; } >>"$top/table"; }

# heading TEXT...: begins a table.
heading() {
  echo >>"$top/table"
  cells "$@"
  { printf '|---%.0s' "$@"; echo '|'; } >>"$top/table"
}

# time_row TEXT COMMAND...: a row with the command's seconds, which are also in $took afterwards.
time_row() {
  say "$1"
  timed 1 "${@:2}" >"$top/figures"
  took=$(key "$top/figures" seconds)
  cells "$1" "$took"
}

# make_seed SIZE: the first 1,000 files of a tree, in $top/seed/0/0.
make_seed() {
  rm -rf "$top/seed"
  mkdir -p "$top/seed/0"
  bounded "$long" "$tools/farshore-bench" tree --out "$top/seed/0/0" --files 1000 --size "$1" >&2
}

# grow TREE FILES CLONE...: multiplies a copy of the seed by the command that clones.
grow() {
  local number
  for number in $(seq 9); do "${@:3}" "$1/0/0" "$1/0/$number" >/dev/null; done
  for number in $(seq $(($2 / 10000 - 1))); do "${@:3}" "$1/0" "$1/$number" >/dev/null; done
}

# begin_with_tree FILES SIZE: starts a deployment with everything off, whose volume has these files in /tree.
begin_with_tree() {
  begin_deployment off
  say "making $1 files"
  make_seed "$2"
  farshore cp -r "$top/seed" demo:/tree >&2
  grow demo:/tree "$1" farshore clone
}

# rate FIGURE VERB OPTION...: appends the rate of a load to the figure.
rate() {
  driver "${@:2}" >"$top/figures"
  key "$top/figures" ops_per_second >>"$top/$1"
}

measure_rates() {
  local variant load row variants=(off trash quotas snapshot audit)
  local -A text=([off]='everything off' [trash]='the trash' [quotas]='quotas of the volume, the user and the group'
    [snapshot]='a complete snapshot' [audit]='the audit log with reads')
  for round in $(seq "$rounds"); do
    for variant in $(in_turn "${variants[@]}"); do
      say "rates, round $round: ${text[$variant]}"
      begin_deployment "$variant"
      rate "one-$variant" creates --callers 1 --seconds "$seconds"
      rate "many-$variant" creates --callers "$many" --seconds "$seconds"
      rate "unlinks-$variant" unlinks --callers "$many" --files "$unlinks"
      end_deployment
    done
  done
  heading 'a second (ratio to everything off)' 'creates, 1 caller' "creates, $many callers" "unlinks, $many callers"
  for variant in "${variants[@]}"; do
    row=()
    for load in one many unlinks; do
      row+=("$(printf '%.0f (%.2f)' "$(median <"$top/$load-$variant")" \
        "$(paste "$top/$load-$variant" "$top/$load-off" | awk '{ print $1 / $2 }' | median)")")
    done
    cells "${text[$variant]}" "${row[@]}"
  done
}

# use_deployment NAME PORTS: the following commands mean this deployment.
use_deployment() {
  dir=$top/$1 world=$top/$1/world bin=$top/$1/bin ports=$2
  export FARSHORE_TOPOLOGY=$dir/topology.toml
}

# Two deployments run side by side and take turns in short loads, because the machine's speed changes by more than the programs differ.
measure_baseline() {
  local variant callers own=$ports
  heading 'creates a second with everything off' callers 'this program' 'the earlier one' 'ratio: lowest, median, highest'
  [ -n "${binary[baseline]:-}" ] || { cells 'not run: FARSHORE_BASELINE names no program' '' '' '' ''; return; }
  local -A place=([off]="deployment $own" [baseline]="baseline $((own + 1))")
  for variant in off baseline; do
    use_deployment "${place[$variant]% *}" "${place[$variant]#* }"
    begin_deployment "$variant"
  done
  for round in $(seq "$pairs"); do
    for callers in 1 "$many"; do
      for variant in $(in_turn off baseline); do
        use_deployment "${place[$variant]% *}" "${place[$variant]#* }"
        rate "pair-$callers-$variant" creates --callers "$callers" --seconds "$seconds"
      done
    done
  done
  for callers in 1 "$many"; do
    paste "$top/pair-$callers-off" "$top/pair-$callers-baseline" | awk '{ print $1 / $2 }' | sort -g >"$top/ratios"
    cells "$pairs pairs" "$callers" "$(printf '%.0f' "$(median <"$top/pair-$callers-off")")" "$(printf '%.0f' "$(median <"$top/pair-$callers-baseline")")" \
      "$(printf '%.2f, %.2f, %.2f' "$(head -n 1 "$top/ratios")" "$(median <"$top/ratios")" "$(tail -n 1 "$top/ratios")")"
  done
  end_deployments "$own"
}

# end_deployments PORTS: ends all that run. The next one gets these ports.
end_deployments() {
  use_deployment baseline "$1"
  end_deployment
  use_deployment deployment "$1"
  end_deployment
}

# Mounts JuiceFS CE. Afterwards `why_not` has the reason if that is not possible.
begin_juicefs() {
  why_not[juicefs]=$(no_juicefs)
  [ "$(id -u)" = 0 ] || why_not[juicefs]='its mount needs root'
  [ -n "${why_not[juicefs]}" ] || start_juicefs always || why_not[juicefs]='its volume could not be formatted'
  begin_mount juicefs
}

measure_clone() {
  local ours at=$dir/mnt-juicefs
  begin_with_tree "$files" 4000
  heading "a clone of $files files of 4 kB" seconds
  time_row 'farshore clone' farshore clone demo:/tree demo:/copy
  ours=$took
  begin_juicefs
  if [ -n "$(trouble_of juicefs)" ]; then
    cells 'juicefs clone' "not run: $(trouble_of juicefs)"
  else
    say "making $files files in JuiceFS CE"
    bounded "$long" cp -r "$top/seed" "$at/tree"
    grow "$at/tree" "$files" run_juicefs clone
    time_row 'juicefs clone' run_juicefs clone "$at/tree" "$at/copy"
    cells 'the ratio, whose target is at most 0.33' "$(awk -v ours="$ours" -v theirs="$took" 'BEGIN { printf "%.2f", ours / theirs }')"
  fi
  end_deployment
}

writers_heading() { heading "$1" callers seconds 'creates a second' '99th percentile, ms' 'longest, ms'; }

# writers_row TEXT CALLERS PROGRAM...: a row with the figures of callers that create files while the program runs.
writers_row() {
  local name row=()
  say "$1"
  driver beside --callers "$2" -- "${@:3}" >"$top/figures"
  for name in seconds ops_per_second p99_ms max_ms; do row+=("$(printf '%.1f' "$(key "$top/figures" "$name")")"); done
  cells "$1" "$2" "${row[@]}"
}

# writers_beside TEXT CALLERS ARGUMENT...: two rows, beside a command of Farshore and for the same time after it.
writers_beside() {
  writers_row "during $1" "$2" "$bin/farshore" "${@:3}" --dir "$world"
  writers_row 'for as long after it' "$2" sleep "$(key "$top/figures" seconds)"
}

measure_quota() {
  begin_with_tree "$quota_files" 0
  heading "$quota_files empty files without a quota" seconds
  time_row 'farshore summary' farshore summary demo:/tree
  writers_heading 'a writer in another directory'
  writers_beside 'farshore quota set' 1 quota set demo --path /tree --inodes $((2 * quota_files))
  heading "$quota_files empty files with a quota" seconds
  time_row 'farshore summary' farshore summary demo:/tree
  end_deployment
}

measure_snapshot() {
  local callers
  begin_with_tree "$files" 4000
  heading "$files files of 4 kB" seconds
  time_row 'farshore fsck --metadata-only' farshore fsck demo --metadata-only
  time_row 'farshore fsck' farshore fsck demo
  time_row 'farshore snapshot create' farshore snapshot create demo alone --path /tree
  time_row 'farshore snapshot delete' farshore snapshot delete demo alone
  writers_heading 'writers in other directories'
  for callers in 1 "$many"; do
    writers_beside 'farshore snapshot create' "$callers" snapshot create demo "beside-$callers" --path /tree
  done
  end_deployment
}
