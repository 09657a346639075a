# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The steps of ./test soak, which search for rare failures.

readonly random_seed=${OTTLA_SEED:-$(date +%s)000}

# soak ARGUMENT... runs the slow tests too, with seeds that no earlier run has used.
soak() {
  say "seeds start at $random_seed"
  OTTLA_TEST_FULL=1 OTTLA_SEED=$random_seed RAPID_SEED=$random_seed go_test "$1" -timeout 6h "${@:2}"
}

step_random() { OTTLA_SEEDS=${OTTLA_SEEDS:-10} with_programs soak pkgname -parallel 4 ./...; }

step_sim() {
  local -x OTTLA_SEEDS=${OTTLA_SEEDS:-10000}
  RAPID_CHECKS=$OTTLA_SEEDS soak pkgname ./internal/coord/... ./internal/metadata/controller \
    -run '^Test(CoordinatorsSurviveEverything|Members|Consumers|Mixed|Commits|Transactions|WhateverHappens)'
}

# histories PACKAGE TESTS N [FLAG...] runs N seeds, or OTTLA_SEEDS, in one process for each core: a scenario is
# repeatable only on a single thread.
histories() {
  local rc=0 jobs=$cores each first=$random_seed pid pids=()
  each=$(((${OTTLA_SEEDS:-$3} + jobs - 1) / jobs))
  say "$jobs processes with $each seeds each, starting at $first"
  build_tests "${@:4}" "$1" && go test -c -o "$logs/histories.test" "${@:4}" "$1" || return 1
  : >"$logs/histories"
  progress histories_left $((jobs * each))
  for (( ; jobs > 0; jobs--, first += each)); do
    (cd "$1" && OTTLA_TEST_FULL=1 OTTLA_SEED=$first OTTLA_SEEDS=$each \
      "$logs/histories.test" -test.v -test.run "$2" -test.timeout 12h | tee -a "$logs/histories" | grep -Ev '^=== ') &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid" || rc=1; done
  return $rc
}

# histories_left SEEDS reports how many of the seeds the latest test has yet to start. Each seed is a subtest.
histories_left() {
  awk -v seeds="$1" '
    $2 == "RUN" && match($3, /\/seed[_=-]?[0-9]+$/) { test = substr($3, 1, RSTART - 1); started[test]++ }
    END { print (test == "" ? "up to " seeds : seeds - started[test] " of " seeds), "seeds left", (test == "" ? "" : "in " test) }
  ' "$logs/histories"
}

step_power() {
  histories ./internal/storage '^Test(PowerFailureAtAnyMoment|PowerFailureDuringRetention|PowerFailureWithTheJournal|EveryOperationMayFail)' 2000
}

step_clusters() {
  local rc=0 overlay
  overlay=$(go -C tools run ./seeded) || return 1
  histories ./internal/test/sim '^TestClusters$' 10000 -overlay "$overlay" || rc=1
  histories ./internal/test/sim '^TestPartialFailures$' 2000 -overlay "$overlay" || rc=1
  histories ./internal/test/sim '^TestOrdinaryDays$' 1000 -overlay "$overlay" || rc=1
  histories ./internal/test/sim '^TestTieredClusters$' 2000 -overlay "$overlay" || rc=1
  histories ./internal/test/sim '^TestOldDisks$' 2000 -overlay "$overlay" || rc=1
  return $rc
}

step_disasters() { histories ./internal/test/disaster '^TestDisasters$' 5000; }

step_standbys() {
  local overlay
  overlay=$(go -C tools run ./seeded) && histories ./internal/test/standbysim '^TestStandbys$' 2000 -overlay "$overlay"
}

step_migrations() {
  local -x OTTLA_SEEDS=${OTTLA_SEEDS:-200}
  local rc=0
  with_systems soak standard-verbose ./compat/migrations -parallel "$cores" || rc=1
  with_systems soak testname ./connect/{postgres,mysql,mongodb} -run '^TestSmokeRandom' || rc=1
  return $rc
}

step_views() {
  OTTLA_SEEDS=${OTTLA_SEEDS:-100} with_systems soak testname ./compat/pipeline -run '^TestSmokeChangeViewsMatchPostgres$'
}

step_killloop() {
  OTTLA_COMPAT_ROUNDS=40 with_systems soak standard-verbose ./compat -parallel 1 \
    -run '^TestKill|LosesNothing$|ExactlyOnce$|^TestTwoVersions'
}

# The run has no timeout of its own, because its length is the user's choice. The nodes' logs stay in $logs/_artifacts.
step_company() {
  OTTLA_TEST_FULL=1 OTTLA_COMPANY_TIME=${OTTLA_COMPANY_TIME:-1h} with_systems go_test standard-verbose \
    ./compat/company -run '^TestSoak$' -count=1 -timeout 0 -artifacts -outputdir "$logs"
}

step_bigdata() { OTTLA_COMPAT_BYTES=1000000000 with_systems soak standard-verbose ./compat -run '^TestRealText'; }
step_kgo() { OTTLA_COMPAT_KGO=500000 with_systems soak standard-verbose ./compat -run '^TestKgo$'; }

step_peer() {
  OTTLA_COMPAT_TARGET=kafka OTTLA_COMPAT_ROUNDS=3 with_systems soak testname ./compat -parallel 1 \
    -skip "$measurements|^Test(Diff|Migration)"
}

step_rdkafka() {
  install "${native_build[@]}" || return
  OTTLA_COMPAT_LIBRDKAFKA=1 with_systems soak standard-verbose ./compat -run '^TestLibrdkafka$'
}

step_fresh() {
  can_install && grep -qsx ID=debian /etc/os-release || incomplete "root on Debian" "sudo ./test fresh" || return
  install debootstrap || return
  tools/fresh "$cache"
}

step_fuzz() {
  local rc=0 package name packages left
  packages=$(go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...) || return 1
  left=$(grep -c . <<<"$packages")
  for package in $packages; do
    doing "$((left--)) packages left"
    for name in $(go test -list '^Fuzz' "$package" | grep '^Fuzz'); do
      say "$package $name"
      go test -run '^$' -fuzz "^$name\$" -fuzztime "${FUZZTIME:-20s}" "$package" || rc=1
    done
  done
  return $rc
}
