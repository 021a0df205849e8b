# shellcheck shell=bash
# Says which programs are measured, and refuses those of the tests' build. Every script sources this first, before it leaves the caller's directory.

refuse() { echo "bench/${0##*/}: $1" >&2; exit 2; }

profile=${BENCH_PROFILE:-measure}
case $profile in
  dev | test | debug) refuse "the profile $profile is the tests' build, whose speed says nothing; set BENCH_PROFILE to measure or release" ;;
esac
built=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../target}/$profile")
farshore=$(realpath -m "${FARSHORE_BIN:-$built/farshore}")
tools=$(realpath -m "${BENCH_TOOLS:-$built}")

# require_programs PATH...: each is there, and was built without debug assertions. Only those make rustc check the alignment of pointers, so
# the text of that check tells the tests' build of any commit.
require_programs() {
  local path fix="cargo build --profile $profile -p farshore -p farshore-bench -p farshore-live"
  for path; do
    [ -x "$path" ] || refuse "$path is not there; build the programs with: $fix"
    ! grep -qaF 'misaligned pointer dereference' "$path" || refuse "$path is the tests' build, whose speed says nothing; build the programs with: $fix"
  done
}

# link_programs DIRECTORY [PROGRAM]: makes the directory `$bin`, from which the other libraries take the program and the tools.
link_programs() {
  bin=$1
  mkdir -p "$bin"
  ln -s "${2:-$farshore}" "$bin/farshore"
  ln -s "$tools"/farshore-{bench,ceiling,engine} "$bin"
}

# build_programs PACKAGE...: unless BENCH_NO_BUILD is set. It leaves out the program itself if FARSHORE_BIN names one.
build_programs() {
  local package packages=()
  for package; do [[ $package = farshore && -n ${FARSHORE_BIN:-} ]] || packages+=("--package=$package"); done
  [ -n "${BENCH_NO_BUILD:-}" ] || cargo build --profile "$profile" "${packages[@]}"
}

require_programs ${FARSHORE_BIN:+"$farshore"} ${FARSHORE_BASELINE:+"$FARSHORE_BASELINE"}
