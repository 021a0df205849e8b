# shellcheck shell=bash
# What every run needs: the peers' programs, what is known of the machine, a fresh world, and the results. Sourced by bench/run, bench/data and
# bench/compare.

# The peers' programs by name; empty if one is not there.
declare -A program=()

# find_programs NAME:PACKAGE...: takes each program from the variable of its name in capitals, such as REDIS_SERVER, or from PATH. If it is
# in neither, Debian's package is installed, if one is named.
find_programs() {
  local name package named
  for name in "$@"; do
    package=${name#*:} name=${name%%:*}
    named=$(variable "$name")
    named=${!named:-}
    if [ -z "$named" ] && [ -n "$package" ] && ! type -P "$name" >/dev/null; then install_package "$package"; fi
    program[$name]=$(type -P "${named:-$name}" || true)
  done
}

variable() { tr 'a-z-' 'A-Z_' <<<"$1"; }

install_package() {
  say "installing $1"
  { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$1"; } >&2 || say "cannot install $1"
}

# no_program NAME...: which of the programs is not there, and the mend; nothing if all are.
no_program() {
  local name
  for name in "$@"; do
    [ -n "${program[$name]:-}" ] || { echo "$name is not there: put it into PATH or name it with $(variable "$name")"; return; }
  done
}

about_machine() {
  local dirty
  # Of what the binaries are made of; tests do not count.
  dirty=$(git diff --name-only "$commit" -- '*/src/*.rs' '*.toml' '*.proto' ':!chaos' Cargo.lock | tr '\n' ' ')
  cat <<ABOUT
date=$(date -u +%Y-%m-%dT%H:%M:%SZ)
commit=$commit
profile=$profile
changed_since_the_commit=${dirty:-nothing}
cpu=$(processor)
cores=$(nproc)
memory_gib=$(awk '/^MemTotal/{ printf "%.0f", $2/1048576 }' /proc/meminfo)
kernel=$(uname -r)
disk=$(disk_of "$dir")
load_average_before=$(cut -d ' ' -f 1-3 /proc/loadavg)
redis=$("${program[redis-server]}" --version 2>/dev/null | cut -d ' ' -f 3 || true)
juicefs=$("${program[juicefs]}" version 2>/dev/null | head -n 1 || true)
rclone=$("${program[rclone]}" version 2>/dev/null | head -n 1 || true)
ABOUT
}

processor() { sed -n '/^model name[^:]*: /{s///p;q}' /proc/cpuinfo; }

# disk_of DIRECTORY: its device and file system, and what the kernel says of the disk. Of a virtual one that is what the host claims.
disk_of() {
  local about device
  about=$(findmnt -n --first-only -o SOURCE,FSTYPE --target "$1" | tr -s ' ')
  device=$(basename "${about%% *}")
  case $(cat "/sys/class/block/$device/queue/rotational" 2>/dev/null) in 0) about+=', not rotational' ;; 1) about+=', rotational' ;; esac
  echo "$about"
}

# start_world [TOPOLOGY]: in $world, with ports of its own, so that a world on the usual ones is not in the way. It has no trash, like its peers.
start_world() {
  sed 's/127\.0\.0\.1:7\([0-9][0-9][0-9]\)/127.0.0.1:'"$ports"'\1/g; s/^# trash_days = 1/trash_days = 0/; s/^worker = true/worker = false/' "${1:-topology.toml}" >"$dir/topology.toml"
  all_up
}

# Makes a bucket in a directory, and prints the beginning of a topology with it: the region `only`, with node-1 to node-3, and no trash.
one_region() {
  local node
  mkdir "$dir/bucket"
  printf 'format = 1\nname = "bench"\n[defaults]\ntrash_days = 0\n[region.only]\nworker = false\nbucket = { url = "file://%s/bucket" }\nnodes = [\n' "$dir"
  for node in 1 2 3; do printf '  { name = "node-%s", listen = "127.0.0.1:%s41%s" },\n' "$node" "$ports" "$node"; done
  echo ']'
}

all_up() { "$bin/farshore" up --dir "$world" --topology "$dir/topology.toml" >&2; }

# write_results END OPTION...: the two files, named by day, commit and END. The options are the report's.
write_results() {
  local out
  echo "load_average_after=$(cut -d ' ' -f 1-3 /proc/loadavg)" >>"$dir/about"
  mkdir -p "${BENCH_OUT:-bench/results}"
  out=${BENCH_OUT:-bench/results}/$(date -u +%Y-%m-%d)-$(git rev-parse --short "$commit")$1
  shift
  case $(findmnt -n -o FSTYPE --target "$dir" | head -n 1) in tmpfs) out+=-memory ;; esac
  "$bin/farshore-bench" report --parts "$parts" --about "$dir/about" --out "$out" "$@"
  say "written: $out.json and $out.md"
  cat "$out.md"
}
