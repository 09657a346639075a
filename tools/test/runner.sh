# shellcheck shell=bash disable=SC2154,SC2034 # the parts of ./test share variables
# The part of ./test that chooses steps, runs them and reports. A step is a function step_NAME.

readonly cache=${XDG_CACHE_HOME:-${HOME:-/tmp}/.cache}/ottla-test
readonly logs=$cache/logs/${PWD##*/}
cores=$(getconf _NPROCESSORS_ONLN)

# Settings of the caller that change what is tested.
custom_settings=$(env | grep -E '^((OTTLA|RAPID)_[A-Z_]+=.|GOFLAGS=.*-(run|skip|list|tags|exec)=)')

# Tests, linters, tools and the program use the same flags, so each package is compiled once, and once
# more for the race detector. Debug information would add a fifth to the time, and the linker drops it.
export GOFLAGS="${GOFLAGS:+$GOFLAGS }-buildvcs=false -trimpath -gcflags=all=-dwarf=false"
export CGO_ENABLED=0 GOTOOLCHAIN=${GOTOOLCHAIN:-local}

# Java takes the encoding of sources and output from the locale, which is ASCII where none is set.
if [[ $OSTYPE == darwin* ]]; then export LC_ALL=en_US.UTF-8; else export LC_ALL=C.UTF-8; fi

# Only the soak steps draw new seeds.
export RAPID_SEED=${RAPID_SEED:-1}

# A step returns 0 if it passed, $skipped after a call of incomplete, and anything else if it failed.
readonly skipped=77

# until_deadline returns this status for a step that it has ended.
readonly stopped=78

have() { command -v "$1" >/dev/null 2>&1; }
say() { printf '   %s\n' "$*"; }
is_full() { [ -n "${OTTLA_TEST_FULL:-}" ]; }

# incomplete WHAT REMEDY records that something is missing, and how to get it.
incomplete() {
  say "missing $1: $2"
  printf 'missing %s: %s\n' "$1" "$2" >>"$logs/incomplete"
  return $skipped
}

# compile COMMAND... runs the Go compiler without garbage collection, which saves an eighth of its time. Only the
# largest packages reach the limit.
compile() { GOGC=off GOMEMLIMIT=3GiB "$@"; }

# With few cores, each core has a package to compile, and more threads for one package only add a tenth of CPU time.
if [ "$cores" -le 4 ]; then export GO19CONCURRENTCOMPILATION=0; fi

# build_tests ARGUMENT... compiles packages with their tests into the build cache, without linking.
build_tests() {
  local stale
  doing "finding the packages to compile"
  # The main package of a test always counts as stale, because its program has not been linked.
  stale=$(go list -test -deps -f '{{if .Stale}}{{.ImportPath}}{{end}}' "$@" | awk '!/\.test$/ { n++ } END { print n + 0 }') ||
    return 1
  [ "$stale" != 0 ] || return 0
  progress compilation_left "$stale"
  # With -v, the go command prints the name of each package that it compiles. Only its error messages have spaces.
  compile go list -v -export -test -deps -f '{{""}}' "$@" 2>&1 | tee "$logs/compiled" | awk_by_line '/[ \t]/'
}

# program NAME FLAG... builds ottla and prints a path that contains the hash of its code. Go's test
# cache knows which variables a test has read, so only the tests of a changed program run again.
program() {
  local built=$logs/$1 id dir
  doing "building the $1 program"
  CGO_ENABLED=0 compile go build -ldflags='-s -w' -o "$built" "${@:2}" ./cmd/ottla && id=$(go tool buildid "$built") || return 1
  dir=$cache/programs/$1-${id##*/}
  [ -e "$dir/ottla" ] || { mkdir -p "$dir" && cp "$built" "$dir/$$" && mv "$dir/$$" "$dir/ottla"; } || return 1
  touch "$dir"
  find "$cache/programs" -mindepth 1 -maxdepth 1 -mtime +0 -exec rm -rf {} +
  printf '%s\n' "$dir/ottla"
}

# with_programs COMMAND... runs tests that share one build of each program.
with_programs() {
  local -x OTTLA_TEST_PROGRAM OTTLA_TEST_CORE_PROGRAM
  OTTLA_TEST_PROGRAM=$(program whole) && OTTLA_TEST_CORE_PROGRAM=$(program core -tags=core) && "$@"
}

# awk_by_line is awk that handles each line when it arrives. Debian's mawk would wait for a full buffer.
awk_by_line() { if have mawk; then mawk -W interactive "$@"; else awk "$@"; fi; }

# count_packages ARGUMENT... prints the number of packages that the arguments of go test name.
count_packages() {
  local argument patterns=()
  for argument; do if [[ $argument == . || $argument == ./* ]]; then patterns+=("$argument"); fi; done
  go list -e -find ${patterns[@]+"${patterns[@]}"} | grep -c .
}

# go_test FORMAT ARGUMENT... runs go test and records the skipped tests. FORMAT is pkgname (a line for
# each package), testname (for each test) or standard-verbose (with what the tests log).
go_test() {
  local flags=(-vet=off -timeout 30m)
  if is_full || [ "$tier" = full ]; then flags=(-vet=off -timeout 2h -count=1); fi
  tool gotestsum || return 1
  rm -f "$logs/$step.json"
  progress tests_left "$logs/$step.json" "$(count_packages "${@:2}")"
  "$cache/bin/gotestsum" --no-color --format-hide-empty-pkg --format "$1" --jsonfile "$logs/$step.json" -- "${flags[@]}" "${@:2}" |
    awk_by_line -v list="$logs/skipped" -v step="$step" '
      function note() { if (name != "") print step "\t" reason "\t" name >>list; name = "" }
      /^=== Skipped$/ { skips = 1; next }
      /^(=== (Failed|Errors)$|DONE )/ { note(); skips = 0 }
      skips && /^=== SKIP: / { note(); name = $3 " " $4; reason = "no reason given" }
      skips && /^ +[a-z0-9_]+\.go:[0-9]+: / { reason = $0; sub(/^[^:]*:[0-9]+: /, "", reason) }
      skips || /^((PASS|SKIP) [^ ]*\.Test[^ ]*\/|=== (RUN|PAUSE|CONT|NAME) )/ { next }
      { print; fflush() }'
  return "${PIPESTATUS[0]}"
}

# steps_of TIER... prints the names of the steps that start in these tiers.
steps_of() { awk -F' *[|]' -v tiers=" $* " 'index(tiers, " " $2 " ") && NF == 3 { printf "%s ", $1 }' <<<"$STEPS"; }
description() { awk -F' *[|]' -v name="$1" '$1 == name { print $3 }' <<<"$STEPS"; }

help() {
  sed -n '2,/^set /{/^set /d;s/^# \{0,1\}//p;}' test
  printf '\nSteps, with the smallest tier that runs each:\n'
  awk -F' *[|]' 'NF == 3 { printf "  %-10s %-7s  %s\n", $1, $2, $3 }' <<<"$STEPS"
}

# choose ARGUMENT... sets tier, shards, steps and selection, and whole if the run covers all of ./test.
choose() {
  local name
  if [ "${1:-}" = next ]; then
    [ $# = 1 ] || { printf './test next takes no arguments; ./test full SHARD runs a given shard\n' >&2; return 2; }
    set -- full "$(next_shard)"
  fi
  if [ "${1:-}" = affected ]; then
    tier=full
    export OTTLA_TEST_FULL=1
    choose_affected "${@:2}"
    return
  fi
  case ${1:-} in quick | full | soak) tier=$1 && shift ;; esac
  case $tier in
  quick) steps=$(steps_of quick) ;;
  default) steps=$(steps_of quick default) ;;
  full) shards=$(due_shards) ;;
  soak) shards=$(due_shards) steps=$(steps_of soak) ;;
  esac
  if [[ $tier == full || $tier == soak ]]; then export OTTLA_TEST_FULL=1; fi
  if [[ $tier != quick && $# == 0 ]]; then whole=true; fi
  case ${1:-} in
  '') ;;
  .*) shards='' steps=tests selection=("$@") ;;
  *)
    shards='' steps=''
    for name; do
      if [[ $tier == full && -n $(shard_mode "$name") ]]; then
        shards+=" $name"
      elif [ -n "$(description "$name")" ]; then
        steps+=" $name"
      else
        printf 'unknown step %s; ./test help lists the steps, and ./test shards what ./test full SHARD runs\n' "$name" >&2
        return 2
      fi
    done
    ;;
  esac
}

# run_step FUNCTION DESCRIPTION runs $step, sets result, and adds the step to table and, if it failed, to failed.
run_step() {
  local began=$SECONDS reporter
  printf '\n== %s (after %d s): %s\n' "$step" $SECONDS "$2"
  remaining=" ${remaining#*" $step "}"
  doing "running"
  report_progress "$(xargs <<<"$remaining")" &
  reporter=$!
  # Descriptor 3 tells a step whether a person is at a terminal.
  ${deadline:+until_deadline} "$1" 3<&0 </dev/null 2>&1 | tee "$logs/$step"
  case ${PIPESTATUS[0]} in
  0) result=ok ;;
  "$skipped") result=skipped ;;
  "$stopped") result=stopped omitted=" $step$omitted" ;;
  *) result=FAILED failed+=" $step" ;;
  esac
  # A test that has failed before the deadline must not be lost with the rest of its shard.
  if [ "$result" = stopped ] && grep -qs '"Action":"fail"' "$logs/$step.json"; then result=FAILED failed+=" $step"; fi
  kill $reporter 2>/dev/null
  wait $reporter 2>/dev/null
  note_missing
  printf -- '-- %s %s, %d s\n' "$step" "$result" $((SECONDS - began))
  table+=$(printf '%-10s %-8s %5d s' "$step" "$result" $((SECONDS - began)))$'\n'
}

# run_and_record_shard runs the shard $step. What an earlier shard has lacked does not count against it.
run_and_record_shard() {
  local began=$SECONDS lacked outcome=passed
  if [[ -n $deadline ]] && ((SECONDS >= deadline)); then
    omitted+=" $step"
    return
  fi
  rm -f "$logs/installed" "$logs/$step.json"
  lacked=$(cat "$logs/incomplete" 2>/dev/null)
  run_step run_shard "$(shard_description "$step")"
  [ "$result" != stopped ] || return 0
  if [[ $result == skipped || $lacked != "$(cat "$logs/incomplete" 2>/dev/null)" ]]; then outcome=incomplete; fi
  if [ "$result" = FAILED ]; then outcome=failed; fi
  record_shard $outcome $((SECONDS - began))
}

# failure STEP prints what the step's tests reported, without the output of their processes, or else its last lines.
failure() {
  if ! grep -q '^=== Failed' "$logs/$1"; then tail -n 20 "$logs/$1"; return; fi
  awk '/^=== Failed/ { on = 1 }
    /^=== (FAIL|RUN|CONT|NAME|PAUSE)|^ *[a-z0-9_]+\.go:[0-9]+: |^(DONE|PASS|FAIL)/ { process = /the output of .* ends:$/ }
    on && !process' "$logs/$1" | cut -c1-300 | head -n 60
}

# review_skipped counts the skipped tests by reason.
review_skipped() {
  [ -s "$logs/skipped" ] || return 0
  printf '\nSkipped tests, by reason; %s names them\n' "$logs/skipped"
  cut -f2,3 "$logs/skipped" | sort -u | cut -f1 | uniq -c | sort -rn
}

# note_missing makes the run incomplete if a test of $step has reported a missing program, or if a smoke test that
# should have run has skipped itself, whatever its reason.
note_missing() {
  local smoke=''
  [ -s "$logs/skipped" ] || return 0
  if [[ $step == tests && $tier != quick || $(shard_mode "$step") =~ alone|shared ]]; then smoke=1; fi
  awk -F'\t' -v step="$step" -v smoke="$smoke" '
    $1 != step { next }
    $2 ~ /^missing / { print $2; next }
    smoke && $3 ~ / TestSmoke[^\/]*$/ { print "skipped " $3 ": " $2 }' "$logs/skipped" >>"$logs/incomplete"
}

# clean_commit prints the commit that is checked out, if the work tree has no changes.
clean_commit() {
  local changes
  changes=$(git status --porcelain 2>/dev/null) && [ -z "$changes" ] && git rev-parse HEAD
}

# conclude prints the last line of a run, and returns its exit code.
conclude() {
  [ -z "$omitted" ] || echo "no time was left for these affected shards: ./test full$omitted" >>"$logs/incomplete"
  if [ -n "$failed" ]; then
    [ "$(cat "$cache/passed" 2>/dev/null)" != "$commit" ] || rm -f "$cache/passed"
    printf 'failed:%s\n' "$failed"
    return 1
  fi
  if [ -s "$logs/incomplete" ]; then
    printf '\n'
    sort -u "$logs/incomplete"
    printf 'incomplete: no test failed, but some could not run; the lines above say what helps\n'
    return 0
  fi
  # Git hooks read this file. A partial run, custom settings or a changed tree prove nothing about a commit.
  if [[ $whole == true && -z $custom_settings && -n $commit && $commit == "$(clean_commit)" ]]; then
    printf '%s\n' "$commit" >"$cache/passed"
  fi
  printf 'all good\n'
}

main() {
  case ${1:-} in help | -h | --help) help; return 0 ;; shards) list_shards; return ;; esac
  local tier=default whole=false selection=() shards='' steps='' step result commit content failed='' table=''
  local deadline='' omitted='' remaining
  have go || { printf 'Go 1.27 or newer is required\n' >&2; return 2; }
  choose "$@" || return
  mkdir -p "$logs" "$cache/bin" && rm -f "$logs"/{skipped,incomplete,installed,updated,stopped} || return 1
  commit=$(clean_commit)
  content=$(content_id)
  remaining=" $(xargs <<<"$shards $steps") "
  printf '%s, %s cores:%s\n' "$(go version)" "$cores" "${remaining% }"
  [ -z "$omitted" ] || say "also affected, but over the time limit:$omitted"
  [ -n "$shards$steps$omitted" ] || say "no shard is due: each has passed on these files, or is not affected"
  [ -z "$shards" ] || announce_installation 3<&0
  for step in $shards; do run_and_record_shard; done
  for step in $steps; do run_step "step_$step" "$(description "$step")"; done
  review_skipped
  for step in $failed; do printf '\n== %s failed\n' "$step"; failure "$step"; done
  printf '\nSummary: %d s in all; the output of each step is in %s\n%s' $SECONDS "$logs" "$table"
  conclude
}
