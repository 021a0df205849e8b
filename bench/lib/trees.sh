# shellcheck shell=bash
# The part `trees` of bench/far: trees of small files on Farshore, on JuiceFS CE, on the disk's own file system (`plain`), and on a minimal FUSE
# file system (`floor`).

# with_mount PEER COMMAND...: runs the command on a new mount whose cache is empty, and waits until the bucket has what it has written.
with_mount() {
  at=$dir/mnt-$1
  mkdir -p "$at"
  [ "$1" = plain ] || must_mount "$1"
  "${@:2}" "$1"
  drain "$1"
  end_mount "$1"
  rm -rf --one-file-system "$dir/cache-$1"
  sync
}

untar_tree() { record "untar-$1" bounded "$long" tar xf "$top/small.tar" -C "$at"; }

clone_project() { record "clone-$1" bounded "$long" git clone --quiet --no-local "$top/project" "$at/project-$round"; }

remove_tree() { record "remove-$1" bounded "$long" rm -r "$at/small"; }

# epoch LIST: one process opens, reads and closes these files.
epoch() (cd "$at" && bounded "$long" xargs wc -l <"$top/$1")

read_tree() {
  record "first-$1" epoch order-1
  sleep "$expiry"
  record "second-$1" epoch order-2
  record "warm-$1" epoch hot
}

compile_project() (
  cd "$at/project-$round" || exit
  bounded "$long" cc "${includes[@]}" -c main.c -o "$top/main.o"
  sleep "$expiry"
  record "compile-$1" bounded "$long" cc "${includes[@]}" -c main.c -o "$top/main.o"
)

# A worker copies the packs of the tree, and rclone the objects that JuiceFS CE has made of the same files.
copy_tree() {
  local slots=16
  farshore replication resume >&2
  record copy-farshore worker_copy
  farshore replication pause >&2
  both_remotes
  [ -n "$(no_program rclone)$(no_juicefs)" ] ||
    record copy-juicefs run_rclone sync SRC:us-east/peer-always/chunks DST:eu-west/rclone --transfers "$slots"
}

# tree_row TEXT LOAD AIMS: Farshore's median, and the medians of the rounds' ratios.
tree_row() {
  local pair
  printf '| %s | %.2f |' "$1" "$(median <"$top/$2-farshore")"
  for pair in juicefs:farshore farshore:plain farshore:floor; do
    if [ -f "$top/$2-${pair%:*}" ] && [ -f "$top/$2-${pair#*:}" ]; then
      printf ' %.1f |' "$(paste "$top/$2-${pair%:*}" "$top/$2-${pair#*:}" | awk '{ print $1 / $2 }' | median)"
    else
      printf ' not run |'
    fi
  done
  echo " $3 |"
}

measure_trees() {
  local peer load at kept peers includes=() compared=(farshore plain) usual=("${juicefs_options[@]}")
  local -a juicefs_options
  make_project
  for load in order-1 order-2; do (cd "$top/source" && find small -type f | shuf >"$top/$load"); done
  for _ in $(seq $(((files + 99) / 100))); do head -n 100 "$top/order-2"; done >"$top/hot"
  [ -n "$(no_juicefs)" ] || compared+=(juicefs)
  for round in $(seq "$rounds"); do
    # Each round has a new deployment, so that only its own tree is copied.
    start_with_far_bucket
    [ -n "$(no_juicefs)" ] || start_juicefs always
    for load in untar_tree read_tree remove_tree clone_project compile_project; do
      say "$load, round $round"
      case $load in read_tree | compile_project) kept=() ;; *) kept=(--writeback) ;; esac
      case $load in read_tree | remove_tree) peers=("${compared[@]}" floor) ;; *) peers=("${compared[@]}") ;; esac
      farshore_options=("${kept[@]}" --topology "$dir/clients.toml") juicefs_options=("${usual[@]}" "${kept[@]}")
      for peer in $(in_turn "${peers[@]}"); do with_mount "$peer" "$load"; done
      [ "$load" != untar_tree ] || copy_tree
    done
    end_deployment
  done
  {
    printf "\n| with a bucket %d ms away | seconds | times the rate of JuiceFS CE | times the disk's time | times the floor's time | aims |\n" "$bucket_ms"
    echo '|---|---|---|---|---|---|'
    tree_row "\`tar x\` of $files files, with write-back" untar '10, 6'
    tree_row "\`git clone\` of $((files / 2 + headers + include_directories + 1)) files, with write-back" clone '5, 3'
    tree_row "\`rm -r\` of $files files, with write-back" remove '5, none, 2'
    tree_row 'their copy to the other region over loopback, beside rclone' copy 20
    tree_row 'a first shuffled epoch' first 10
    tree_row 'a second shuffled epoch' second '5, 10'
    tree_row "$files warm opens of 100 files" warm '5, 10'
    tree_row "a compile with $headers headers" compile '1.5, 2'
  } >>"$top/table"
}
