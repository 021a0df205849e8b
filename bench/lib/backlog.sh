# shellcheck shell=bash
# The part `backlog` of bench/far: a new worker beside the target copies a backlog of small files, and rclone the same files as objects.

rclone_in() { inside "$1" env -u AWS_CA_BUNDLE "${program[rclone]}" --config /dev/null "${@:2}"; }

backlog_by_farshore() {
  local result=0
  # Not by `inside`: the pid must be the worker's own.
  nsenter --net="$(cat "$dir/namespace-eu-west")" "$bin/farshore" worker demo --region eu-west --dir "$world" >&2 &
  worker_pid=$!
  inside eu-west "$tools/farshore-bench" synced --dir "$world" --at-most "$long" || result=$?
  end_worker
  return "$result"
}

backlog_by_rclone() { rclone_in eu-west copy SRC:us-east/peer "DST:eu-west/peer-$round" --transfers 16; }

# measure_backlog_at ROUND_TRIP_MS
measure_backlog_at() {
  # The namespaces have the ports of the shipped topology.
  local who ports=7
  begin_deployment farshore
  start_apart "$1"
  both_remotes
  rclone_in us-east copy "$top/source/small" SRC:us-east/peer --transfers 16
  for round in $(seq "$rounds"); do
    say "backlog at $1 ms, round $round"
    mount_in us-east "round-$round" --writeback --no-bgjob
    bounded "$long" tar xf "$top/small.tar" -C "$dir/mnt-round-$round"
    unmount "round-$round"
    for who in $(in_turn farshore rclone); do record "backlog-$1-$who" "backlog_by_$who"; done
  done
  end_deployment
  row "$files files, $1 ms away" "backlog-$1-farshore" "backlog-$1-rclone" 'at most 0.1'
}

measure_backlog() {
  heading 'the copy of a backlog' 'rclone with 16 transfers'
  [ -z "$(no_program rclone)" ] || { not_run copies "$(no_program rclone)"; return; }
  measure_backlog_at 0
  measure_backlog_at "$region_ms"
}
