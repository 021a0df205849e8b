# shellcheck shell=bash
# The part `tokens` of bench/far: mounts whose token files have no credentials, beside one whose file has them.

holders=(keys plain confined)

# mount_as HOLDER FROM REGION: a new mount without a disk cache, on a machine in FROM that uses the nodes and the bucket of REGION. It runs
# where it finds no topology.
mount_as() {
  inside "$2" env -C "$dir/tokens" "$bin/farshore" mount demo "$dir/mnt-$1" --token "$1" --region "$3" --cache-size 0 --no-bgjob --background >&2
  echo "$2" >"$dir/mounted-$1"
}

# with_token HOLDER PLACE FROM REGION MIB FILES: writes on one mount, and reads on the next.
with_token() {
  local own=$dir/mnt-$1/$1-$2-$round
  mount_as "$1" "$3" "$4"
  mkdir "$own"
  record "$2-write-$1" bounded "$long" dd if=/dev/zero of="$own/large" bs=1M count="$5" conv=fsync status=none
  record "$2-create-$1" tree --out "$own/small" --files "$6" --size 4000
  unmount "$1"
  mount_as "$1" "$3" "$4"
  record "$2-read-$1" bounded "$long" cat "$own/large"
  record "$2-open-$1" bounded "$long" find "$own/small" -type f -exec cat {} +
  rm -r "$own"
  unmount "$1"
}

# measure_place PLACE TEXT FROM REGION MIB FILES
measure_place() {
  local who
  for round in $(seq "$rounds"); do
    say "tokens, $1, round $round"
    for who in $(in_turn "${holders[@]}"); do with_token "$who" "$1" "${@:3}"; done
  done
  heading "$2" 'with credentials'
  for who in plain confined; do
    row "$who token: write $5 MiB" "$1-write-$who" "$1-write-keys" 'at most 1.05'
    row "$who token: read them" "$1-read-$who" "$1-read-keys" 'at most 1.05'
    row "$who token: write $6 files of 4 kB" "$1-create-$who" "$1-create-keys" 'at most 1.1'
    row "$who token: read them" "$1-open-$who" "$1-open-keys" 'at most 1.1'
  done
}

measure_tokens() {
  local create=(farshore_in us-east token create demo --read-write)
  begin_deployment farshore
  start_apart "$region_ms"
  farshore_in us-east replication pause >&2
  mkdir -p "$dir/tokens" "$dir/team"
  farshore_in us-east cp -r "$dir/team" demo:/ >&2
  "${create[@]}" --out "$dir/tokens/keys" --keys "us-east=$world/secrets/us-east.json" --keys "eu-west=$world/secrets/eu-west.json" >&2
  "${create[@]}" --out "$dir/tokens/plain" >&2
  "${create[@]}" --out "$dir/tokens/confined" --subdir /team >&2
  measure_place near "in the primary's region" us-east us-east "$((files / 10))" "$((files / 5))"
  measure_place mirror "in a mirror's region, $region_ms ms away" eu-west eu-west "$((files / 40 + 1))" "$((files / 1000 + 1))"
  measure_place far "$region_ms ms away from all nodes and buckets" eu-west us-east "$((files / 80 + 1))" "$((files / 1000 + 1))"
  end_deployment
}
