# shellcheck shell=bash
# Parts of a run: one figure or more each, as JSON in a file of its own. Sourced by bench/run, bench/data and bench/compare.

# Seconds after which a program hangs, unless the script says otherwise.
long=${long:-14400}

say() { printf '== %s\n' "$*" >&2; }

# Busy and total ticks of all cores.
ticks() { awk '/^cpu /{ print $2+$3+$4+$7+$8+$9, $2+$3+$4+$5+$6+$7+$8+$9 }' /proc/stat; }

# part NAME COMMAND...: one figure of the results; a failure is kept with its reason, and the run goes on.
part() {
  local name=$1 busy total busy_after total_after
  shift
  say "$name"
  read -r busy total < <(ticks)
  if "$@" >"$parts/$name.out" 2>"$parts/$name.err"; then
    read -r busy_after total_after < <(ticks)
    mv "$parts/$name.out" "$parts/$name.json"
    awk -v b="$busy" -v t="$total" -v B="$busy_after" -v T="$total_after" 'BEGIN { printf "%.3f\n", (B-b)/(T-t) }' >"$parts/$name.cpu"
    { head -c 400 "$parts/$name.json"; echo; } >&2
  else
    { tail -n 3 "$parts/$name.err" | grep . || echo "it failed without a word"; } >"$parts/$name.failed"
    say "failed: $(cat "$parts/$name.failed")"
  fi
}

missing() { printf '%s\n' "$2" >"$parts/$1.failed"; say "not run: $1: $2"; }

# Whether a group of parts was chosen.
wanted() { [[ " $chosen " == *" $1 "* ]]; }

# Prints its arguments, in every other round from the last to the first.
in_turn() {
  if [ $((round % 2)) = 1 ]; then printf '%s\n' "$@"; else printf '%s\n' "$@" | tac; fi
}

# bounded SECONDS PROGRAM...: ends a program that takes longer, such as one in a mount that hangs.
bounded() {
  local status=0
  timeout --foreground --kill-after=10 "$@" || status=$?
  [ "$status" != 124 ] || echo "${2##*/} was ended after $1 s" >&2
  return "$status"
}

# has_ended PID [SECONDS]: waits for that.
has_ended() { bounded "${2:-30}" tail --pid="$1" --sleep-interval=0.1 -f /dev/null; }

# Ends processes that this run has started, by force if they take long.
end_processes() {
  local pid
  kill "$@" 2>/dev/null || true
  for pid in "$@"; do
    has_ended "$pid" || kill -9 "$pid" || true
    wait "$pid" 2>/dev/null || true
  done
}

# timed COUNT COMMAND...: how long the command takes for so many files. What it prints is dropped.
timed() {
  local files=$1 begun ended
  shift
  begun=$(date +%s.%N)
  "$@" >/dev/null || return 1
  ended=$(date +%s.%N)
  awk -v a="$begun" -v b="$ended" -v files="$files" 'BEGIN { printf "{\"seconds\":%.3f,\"files\":%d}\n", b-a, files }'
}

# The median of the numbers in the input; of an even count the lower one in the middle.
median() { sort -g | awk '{ all[NR] = $1 } END { if (NR) print all[int((NR + 1) / 2)] }'; }

# The input has the same tables once for each round. Prints them once, with the median of the rounds in each cell that is a number.
median_tables() {
  awk -F '|' -v OFS='|' -v rounds="$rounds" '
    function median(row, column,  round, cells, sorted, at) {
      for (round = 0; round < rounds; round++) {
        split(lines[row + round * rows], cells, "|")
        for (at = round; at > 0 && sorted[at] + 0 > cells[column] + 0; at--) sorted[at + 1] = sorted[at]
        sorted[at + 1] = cells[column]
      }
      return sorted[int((rounds + 1) / 2)]
    }
    { lines[NR] = $0 }
    END {
      if (NR % rounds) { print "the rounds have different rows" >"/dev/stderr"; exit 1 }
      rows = NR / rounds
      for (row = 1; row <= rows; row++) {
        $0 = lines[row]
        for (column = 1; column <= NF; column++) if ($column ~ /^ [0-9.]+ $/) $column = median(row, column)
        print
      }
    }'
}

# A key of a JSON object on one line.
key() { sed -n "s/.*\"$2\": *\"\{0,1\}\([^,\"}]*\).*/\1/p" "$1"; }

# with KEY NUMBER FILE: the JSON object in the file, and one more key.
with() { sed "s/}\$/,\"$1\":$2}/" "$3"; }

driver() { local verb=$1; shift; bounded "$long" "$bin/farshore-bench" "$verb" --dir "$world" "$@"; }
farshore() { bounded "$long" "$bin/farshore" "$@" --dir "$world"; }

# by_sessions VERB CALLERS OPTION...: a load by as many sessions as there are callers, up to the number asked for.
by_sessions() {
  local verb=$1 callers=$2
  shift 2
  driver "$verb" --callers "$callers" --seconds "$seconds" --sessions "$((callers < sessions ? callers : sessions))" "$@"
}
