# shellcheck shell=bash
# The part `doors` of bench/far: one caller writes and reads the same files through each interface, with only a token.

doors=(mount command gateway webdav python)
door_pid='' door_address=127.0.0.1:9000 door_secret=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')

# as_client PROGRAM...: runs a program in `$region`, where it finds only the token file.
as_client() { inside "$region" env -C "$dir/tokens" FARSHORE_TOKEN="$dir/tokens/plain" "$@"; }

ask_door() {
  local login=(--user "bench:$door_secret")
  [ "$door" = webdav ] || login+=(--aws-sigv4 aws:amz:us-east-1:s3 --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD')
  as_client "${program[curl]}" --silent --show-error --fail --fail-early --noproxy '*' "${login[@]}" "$@"
}

# Starts the mount or the server of `$door` anew, without a disk cache.
open_door() {
  case $door in
    mount) mount_as plain "$region" "$region" ;;
    gateway | webdav)
      FARSHORE_GATEWAY_ACCESS_KEY=bench FARSHORE_GATEWAY_SECRET_KEY=$door_secret WEBDAV_USER=bench WEBDAV_PASSWORD=$door_secret \
        nsenter --net="$(cat "$dir/namespace-$region")" env -C "$dir/tokens" \
        "$bin/farshore" "$door" demo "$door_address" --token plain --region "$region" --cache-size 0 --no-bgjob >"$dir/door.log" 2>&1 &
      door_pid=$!
      until grep -q 'is served at' "$dir/door.log"; do
        kill -0 "$door_pid" || refuse "the $door has ended: $(tail -n 1 "$dir/door.log")"
        sleep 0.1
      done
      ;;
  esac
}

close_door() {
  [ ! -f "$dir/mounted-plain" ] || unmount plain
  [ -z "$door_pid" ] || end_processes "$door_pid"
  door_pid=''
}

# transfer put|get SIZE: moves the files 1 to N of `$dir/SIZE` into the volume's directory `$own/SIZE`, or reads them from there.
transfer() {
  local files=$dir/$2 path=$own/$2 numbers url=http://$door_address
  numbers="[1-$(find "$files" -type f | wc -l)]"
  [ "$door" != gateway ] || url+=/demo
  case $door-$1 in
    mount-put) bounded "$long" cp "$files"/* "$dir/mnt-plain/$path" ;;
    mount-get) bounded "$long" cat "$dir/mnt-plain/$path"/* ;;
    command-put) as_client "$bin/farshore" cp "$files"/* "demo:/$path" --region "$region" ;;
    command-get) as_client "$bin/farshore" cp -r "demo:/$path" "$dir/copies/$own-$2" --region "$region" ;;
    python-*) as_client "$python" -B "$PWD/bench/lib/python_door.py" "$1" "$files" "demo/$path" "$region" ;;
    *-put) ask_door --upload-file "$files/$numbers" "$url/$path/" ;;
    *-get) ask_door "$url/$path/$numbers" ;;
  esac
}

# Each direction begins with a new mount or server.
through_door() {
  local own=$door-$region-$round verb size
  farshore_in us-east cp -r "$dir/empty" "demo:/$own" >&2
  for verb in put get; do
    open_door
    for size in small large; do record "$verb-$size-$door-$region" transfer "$verb" "$size"; done
    close_door
  done
  rm -rf "$dir"/copies/*
}

measure_doors() {
  local count=$((files / 100 + 1)) mib=$((files / 50 + 1)) python=${PYTHON:-python3} region door number
  "$python" -c 'import farshore' || refuse 'name a Python that has the package with PYTHON; `pip install ./python` installs it'
  begin_deployment farshore
  start_apart "$region_ms"
  farshore_in us-east replication pause >&2
  mkdir -p "$dir"/{tokens,copies,small,large,empty/{small,large}}
  farshore_in us-east token create demo --read-write --out "$dir/tokens/plain" >&2
  for number in $(seq "$count"); do head -c 9000 /dev/urandom >"$dir/small/$number"; done
  head -c "${mib}M" /dev/urandom >"$dir/large/1"
  for round in $(seq "$rounds"); do
    say "doors, round $round"
    for door in $(in_turn "${doors[@]}"); do
      for region in us-east eu-west; do through_door; done
    done
  done
  heading "in a mirror's region, $region_ms ms away" "in the primary's region"
  for door in "${doors[@]}"; do
    row "$door: write $count files of 9 kB" "put-small-$door-"{eu-west,us-east} ''
    row "$door: read them" "get-small-$door-"{eu-west,us-east} ''
    row "$door: write $mib MiB" "put-large-$door-"{eu-west,us-east} ''
    row "$door: read them" "get-large-$door-"{eu-west,us-east} ''
  done
  end_deployment
}
