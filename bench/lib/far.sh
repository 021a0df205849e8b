# shellcheck shell=bash
# The loads of bench/far, and its table. Each load appends its seconds to $top/LOAD-WHO, one line a round.

declare -A region_of=([near]=us-east [far]=eu-west)
# The seconds after which a mount has to ask for names and attributes again.
expiry=2
headers=300 include_directories=8 writers=16

# record FIGURE COMMAND...: appends the seconds that the command takes.
record() { timed 1 "${@:2}" >"$top/took" && key "$top/took" seconds >>"$top/$1"; }

# row TEXT FIGURE REFERENCE TARGET: the medians of both, and the median of the rounds' ratios.
row() {
  printf '| %s | %.3f | %.3f | %.2f | %s |\n' "$1" "$(median <"$top/$2")" "$(median <"$top/$3")" \
    "$(paste "$top/$2" "$top/$3" | awk '{ print $1 / $2 }' | median)" "$4" >>"$top/table"
}

not_run() { printf '| %s | not run: %s | | | |\n' "$1" "$2" >>"$top/table"; }

# heading TEXT REFERENCE: begins a table.
heading() { printf '\n| %s | seconds | %s | ratio | target |\n|---|---|---|---|---|\n' "$1" "$2" >>"$top/table"; }

tree() { bounded "$long" "$tools/farshore-bench" tree "$@"; }

# A git repository with small files and a C program. All headers are in the last include directory, so the compiler tries the others in vain.
make_project() {
  local project=$top/project number
  rm -rf "$project"
  tree --out "$project" --files "$((files / 2))" >&2
  for number in $(seq "$include_directories"); do
    mkdir "$project/include-$number"
    touch "$project/include-$number/.keep"
    includes+=("-Iinclude-$number")
  done
  for number in $(seq "$headers"); do
    echo "int function_$number(void);" >"$project/include-$include_directories/header-$number.h"
    echo "#include <header-$number.h>"
  done >"$project/main.c"
  git -C "$project" init --quiet
  git -C "$project" add .
  git -C "$project" -c user.name=bench -c user.email=bench@example.net -c gc.auto=0 commit --quiet --message files
  git -C "$project" gc --quiet
}

# read_project LOAD WHO
read_project() (
  cd "$dir/mnt-$2/project" || exit
  case $1 in
    git) bounded "$long" git status --porcelain ;;
    unlocked) bounded "$long" git --no-optional-locks status --porcelain ;;
    ls) bounded "$long" ls -lR ;;
    compile) bounded "$long" cc "${includes[@]}" -c main.c -o "$top/main.o" ;;
    read) printf '%s\n' dir-*/* | bounded "$long" xargs cat ;;
  esac
)

# git_with FIGURE OPTION...: `git status` on mounts that have these options. The first one lets the new mounts settle.
git_with() {
  local who
  for who in near far; do
    mount_in "${region_of[$who]}" "$who" "${@:2}"
    read_project git "$who" >/dev/null
  done
  for round in $(seq "$rounds"); do
    for who in $(in_turn near far); do
      sleep "$expiry"
      record "$1-$who" read_project git "$who"
    done
  done
  for who in near far; do unmount "$who"; done
}

measure_reads() {
  local who load includes=() loads=(git unlocked ls compile read)
  make_project
  for who in near far; do
    mount_in "${region_of[$who]}" "$who"
    farshore_in us-east cp -r "$top/project" "demo:/$who/project" >&2
  done
  inside eu-west "$tools/farshore-bench" synced --dir "$world" --at-most "$long" >&2
  # This pass fills the caches of blocks, and lets git note the files' new inodes.
  for who in near far; do
    for load in "${loads[@]}"; do read_project "$load" "$who" >/dev/null; done
  done
  for round in $(seq "$rounds"); do
    say "reads, round $round"
    for load in "${loads[@]}"; do
      for who in $(in_turn near far); do
        sleep "$expiry"
        record "$load-$who" read_project "$load" "$who"
      done
    done
  done
  for who in near far; do unmount "$who"; done
  git_with git-kept --writeback
  git_with git-region --consistency region
  row "\`git status\` of $((files / 2 + headers + include_directories + 1)) files" git-far git-near 'at most 1.2'
  row "the same with git's \`--no-optional-locks\`" unlocked-far unlocked-near ''
  row "the same on mounts with \`--writeback\`" git-kept-far git-kept-near ''
  row "the same on mounts with \`--consistency region\`" git-region-far git-region-near ''
  row "\`ls -lR\` of them" ls-far ls-near 'at most 1.2'
  row "a compile with $headers headers" compile-far compile-near 'at most 1.2'
  row "a warm read of $((files / 2)) files" read-far read-near 'at most 1.2'
}

# untar_and_drain FIGURE WHO DIRECTORY COMMAND...: records when tar has returned, and when the command has that waits for the uploads.
untar_and_drain() {
  mkdir "$3"
  record "$1-$2" bounded "$long" tar xf "$top/small.tar" -C "$3"
  record "$1-rest-$2" "${@:4}"
  paste "$top/$1-$2" "$top/$1-rest-$2" | awk '{ print $1 + $2 }' >"$top/$1-all-$2"
}

measure_writes() {
  local who creates=$(((files + 99) / 100))
  # Otherwise each mount would copy the blocks of the turn before during its own.
  farshore_in us-east replication pause >&2
  for round in $(seq "$rounds"); do
    say "writes, round $round"
    for who in $(in_turn near far); do
      mount_in "${region_of[$who]}" "$who" --writeback
      untar_and_drain tar "$who" "$dir/mnt-$who/tar-$round" unmount "$who"
      mount_in "${region_of[$who]}" "$who"
      tree --out "$dir/mnt-$who/empty-$round" --files "$creates" --size 0 >"$top/took"
      key "$top/took" seconds | awk -v creates="$creates" '{ print $1 / creates }' >>"$top/create-$who"
      unmount "$who"
    done
  done
  row "\`tar x\` of $files files with \`--writeback\`, until it returns" tar-far tar-near 'at most 1.5'
  row 'the same, until all is committed' tar-all-far tar-all-near ''
  row "a create without \`--writeback\`" create-far create-near \
    "at most 1.25 round trips; it took $(median <"$top/create-far" | awk -v ms="$region_ms" '{ printf "%.2f", $1 * 1000 / ms }')"
}

# write_together DIRECTORY WRITERS FILES: each writer makes so many files of 4 kB in a directory of its own.
write_together() {
  mkdir "$1" &&
    seq "$2" | bounded "$long" xargs -P "$2" -I% "$tools/farshore-bench" tree --out "$1/%" --files "$3" --size 4000
}

# Each turn has a new deployment, in which no mount of the other region has ever been.
measure_primary() {
  local who alone=$(((files + 9) / 10)) each=$(((files + 99) / 100))
  heading "in the primary's region, without a mount in the other" 'the baseline'
  [ -n "${binary[baseline]:-}" ] || { not_run writers 'name an earlier program with FARSHORE_BASELINE'; return; }
  for round in $(seq "$rounds"); do
    say "primary, round $round"
    for who in $(in_turn farshore baseline); do
      begin_deployment "$who"
      start_apart "$region_ms"
      mount_in us-east near
      record "alone-$who" write_together "$dir/mnt-near/alone" 1 "$alone"
      record "together-$who" write_together "$dir/mnt-near/together" "$writers" "$each"
      end_deployment
    done
  done
  row "one thread writes $alone files of 4 kB" alone-farshore alone-baseline 'at most 1'
  row "$writers threads write $each each" together-farshore together-baseline 'at most 1'
}

# Starts a deployment whose clients reach the primary's bucket over a link. Copies are paused, since JuiceFS CE makes none.
start_with_far_bucket() {
  begin_deployment farshore
  start_world
  farshore replication pause >&2
  bucket_port=${ports}429
  start_link "$bucket_ms" "127.0.0.1:$bucket_port" "127.0.0.1:${ports}421"
  sed "s/:${ports}421/:$bucket_port/" "$dir/topology.toml" >"$dir/clients.toml"
  farshore_options=(--writeback --topology "$dir/clients.toml")
}

must_mount() {
  begin_mount "$1"
  [ -z "$(trouble_of "$1")" ] || { say "$1: $(trouble_of "$1")"; return 1; }
}

# drain PEER: returns when the bucket has everything. JuiceFS CE removes each staged block after its upload.
drain() {
  local end=$((SECONDS + long))
  case $1 in
    farshore) bounded "$long" "$bin/farshore" umount "$dir/mnt-farshore" ;;
    juicefs)
      while [ -n "$(find "$dir"/cache-juicefs/*/rawstaging -type f -print -quit 2>/dev/null)" ]; do
        [ "$SECONDS" -lt "$end" ] || { say "JuiceFS CE has not uploaded everything after $long s"; return 1; }
        sleep 0.1
      done
      ;;
  esac
}

measure_bucket() {
  local peer juicefs_options=("${juicefs_options[@]}" --writeback)
  heading "with \`--writeback\` and a bucket $bucket_ms ms away" "JuiceFS CE with its \`--writeback\`"
  [ -z "$(no_juicefs)" ] || { not_run "\`tar x\`" "$(no_juicefs)"; return; }
  start_with_far_bucket
  start_juicefs always
  for round in $(seq "$rounds"); do
    say "bucket, round $round"
    for peer in $(in_turn farshore juicefs); do
      must_mount "$peer"
      untar_and_drain bucket "$peer" "$dir/mnt-$peer/tar-$round" drain "$peer"
      end_mount "$peer"
    done
  done
  end_deployment
  row "\`tar x\` of $files files, until it returns" bucket-farshore bucket-juicefs 'at most 0.33'
  row 'the same, until all are in the bucket' bucket-all-farshore bucket-all-juicefs 'at most 1'
}

# The link is suspended while the programs write, so the mount keeps everything back. Its memory counts until all is committed.
keep_back() {
  local at=$dir/mnt-farshore/kept status=0
  kill -STOP "${link_pids[-1]}"
  mkdir "$at" && bounded "$long" tar xf "$top/small.tar" -C "$at" &&
    bounded "$long" dd if=/dev/urandom of="$at/large" bs=1M count="$kept_mib" status=none || status=$?
  du -sm "$dir/cache-farshore" | cut -f 1 >"$top/staged"
  kill -CONT "${link_pids[-1]}"
  [ "$status" = 0 ] && bounded "$long" dd if=/dev/zero of="$at/last" count=1 conv=fsync status=none
}

measure_memory() {
  local buffer_mib=64 kept_mib=$((files / 5 > 512 ? files / 5 : 512))
  say memory
  start_with_far_bucket
  farshore_options+=(--buffer-size "${buffer_mib}MiB" --writeback-size "$((2 * kept_mib + files / 50))MiB" --writeback-time 1h)
  must_mount farshore
  with_memory farshore timed 1 keep_back >"$top/memory"
  end_deployment
  printf "\nWith %d MiB staged in %d files, a mount with \`--buffer-size %d\` had at most %d MiB of memory. The target is at most %d MiB.\n" \
    "$(cat "$top/staged")" "$((files + 1))" "$buffer_mib" "$(($(key "$top/memory" mount_memory_bytes) >> 20))" "$((buffer_mib + 200))" >>"$top/table"
}
