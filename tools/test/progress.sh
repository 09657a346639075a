# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The part of ./test that shows progress. The compiler and go test can be silent for ten minutes, which looks like a hang.
# So a background process prints what is left of the running step, at this interval:
readonly progress_seconds=45

minutes() { echo $((($1 + 59) / 60)); }

# progress COMMAND... names the command that prints what is left, until the step names another.
progress() { printf '%q ' "$@" >"$logs/progress"; }

# doing TEXT sets a fixed text as the progress of the step.
doing() { progress echo "$1"; }

# report_progress LATER prints a line at each interval, until it is killed or the script has ended. LATER names the steps
# after $step.
report_progress() {
  local began=$SECONDS sleeper=''
  trap 'kill $sleeper 2>/dev/null; exit' TERM
  while kill -0 $$ 2>/dev/null; do
    sleep $progress_seconds >/dev/null 2>&1 &
    sleeper=$!
    wait $sleeper || return
    say "[$step, $((SECONDS - began)) s] $(eval "$(cat "$logs/progress")" 2>/dev/null)${1:+; then $1}"
  done
}

# compilation_left TOTAL counts the packages that the compiler has started, whose names are in $logs/compiled.
compilation_left() {
  awk -v total="$1" '
    NF == 1 && !/\.test$/ { last = $1; started++ }
    END { print "compiling " last ", " (total > started ? total - started : 0) " of " total " packages left" }' "$logs/compiled"
}

# tests_left FILE TOTAL reads the events of go test -json. It counts the packages that have ended, and names the packages
# whose tests are running.
tests_left() {
  awk -v total="$2" '
    match($0, /"Action":"(run|pass|fail|skip)","Package":"[^"]*"/) {
      split(substr($0, RSTART, RLENGTH), field, "\"")
      package = field[8]
      sub(/^ottla\.dev\/ottla\/?/, "./", package)
      if (field[4] == "run") running[package] = 1
      else if (index($0, "\"Test\":")) tests++
      else { delete running[package]; ended++ }
    }
    END {
      for (package in running) names = names " " package
      printf "%d of %d packages left, %d tests done%s\n", total - ended, total, tests, (names == "" ? "" : ", running" names)
    }' "$1"
}
