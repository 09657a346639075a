# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The steps of ./test that run the race detector.

# The packages that share state between goroutines.
readonly concurrent_in_node=(
  ./internal/{node,storage,broker{,/api,/audit,/cut,/replica,/schemacheck,/undelete},coord{,/chain},tier/...,standby/...}
  ./internal/{metadata/{link,operation,quorum},kafka/{quota,wire},security/{cert,sasl},test/memnet}
  ./internal/sys/{listener,metric,objstore,objstore/bearer,vfs}
)
readonly concurrent_in_connect=(./internal/worker ./connect/...)
readonly concurrent_in_services=(
  ./internal/{registry,restproxy/...,console/...,iceberg/{catalog,rest},host/workcheck,client/{fetch,httpauth,statetopic}}
  ./internal/{engine/runtime,sql/{pgwire,runner}} ./streams
)
readonly concurrent=("${concurrent_in_node[@]}" "${concurrent_in_connect[@]}" "${concurrent_in_services[@]}")

# race_test FLAG VALUE PACKAGE... is go_test with the race detector.
#
# Go 1.27 gives all timers of a testing/synctest bubble one context of the detector, and two threads that run timers at
# once corrupt it (golang/go#78156). The process then crashes in one of many ways, so each process gets one thread. The
# detector reports accesses that nothing orders, whether or not they were simultaneous. Go 1.28 does not need -cpu.
race_test() {
  local -x CGO_ENABLED=1
  # The tag keeps Pebble on the zstd of the released program. With cgo, Pebble would take a C library.
  local flags=(-race -tags=pebblegozstd)
  build_tests "${flags[@]}" "${@:3}" && go_test pkgname "${flags[@]}" -cpu 1 "$@"
}

# race SEEDS PACKAGE... runs few seeds: under the race detector, a hundred seeds of one test take half an hour.
race() {
  install gcc || return
  OTTLA_SEEDS=${OTTLA_SEEDS:-$1} with_programs race_test -parallel 4 "${@:2}"
}

# A component is a directory such as internal/broker or connect/s3, with the packages below it. This function of awk
# returns the component of a directory that starts with "./".
readonly component_function='
  function component(dir) { return match(dir, /^\.\/(internal\/test\/|connect\/internal\/|internal\/|connect\/)?[^\/]+/) ? substr(dir, 1, RLENGTH) : dir }'

# race_keys prints a line for each concurrent package: its directory, its component, and a checksum of that component.
race_keys() {
  {
    find . -name '*.go' -print0 | xargs -0 cksum
    packages_in "${concurrent[@]}"
  } | awk "$component_function"'
    NF > 1 { sub(/\/[^\/]*$/, "", $3); sum[component($3)] += $1; next }
    { printf "%s %s %.0f\n", $1, component($1), sum[component($1)] }'
}

# most_changed_keys KEYS prints the keys of the three components with the most changed lines since a day before the last
# commit. The result does not depend on the time of the run, so CI selects what the commit's author has run.
most_changed_keys() {
  local base chosen
  base=$(git rev-list -1 --before=$(($(git log -1 --format=%ct) - 86400)) HEAD)
  [ -n "$base" ] || base=$(git hash-object -t tree /dev/null) # the empty tree
  chosen=$({ printf '%s\n' "$1" && git diff --numstat --no-renames "$base" -- '*.go'; } | awk "$component_function"'
    $1 ~ /^\./ { is_concurrent[$2] = 1; next }
    { dir = "./" $3; sub(/\/[^\/]*$/, "", dir); lines[component(dir)] += $1 + $2 }
    END { for (name in lines) if (name in is_concurrent) print lines[name], name }' | sort -k1,1nr -k2 | awk 'NR <= 3 { print $2 }')
  awk -v chosen=" $(xargs <<<"$chosen") " 'index(chosen, " " $2 " ")' <<<"$1"
}

# A change to internal/storage changes nearly every test program, and Go would run them all again, which takes over half
# an hour under the detector. So the step race runs only the components that have changed since it last passed on this
# machine. A new machine has no such record, and takes the components that the latest commits have changed most.
# The shards racenode, raceconn and racehost cover the rest.
step_race() {
  local passed=$cache/race-components keys due
  keys=$(race_keys) || return 1
  if [[ $tier == full || -n $custom_settings ]]; then
    due=$keys
  elif [ -e "$passed" ]; then
    due=$(grep -vxFf "$passed" <<<"$keys")
  else
    due=$(most_changed_keys "$keys")
  fi
  say "$(grep -c . <<<"$due") of $(grep -c . <<<"$keys") packages are due; ./test full racenode raceconn racehost runs all"
  # shellcheck disable=SC2046 # one word for each package
  [ -z "$due" ] || OTTLA_TEST_FULL='' race 1 $(cut -d' ' -f1 <<<"$due") || return
  if [[ -z $custom_settings && $keys == "$(race_keys)" ]]; then printf '%s\n' "$keys" >"$passed"; fi
}

step_racenode() { OTTLA_TEST_FULL='' race 1 "${concurrent_in_node[@]}"; }
step_raceconn() { OTTLA_TEST_FULL='' race 1 "${concurrent_in_connect[@]}"; }
step_racehost() { OTTLA_TEST_FULL='' race 1 "${concurrent_in_services[@]}"; }
step_raceslow() { OTTLA_TEST_FULL=1 race 2 ./internal/node ./...; }

# race_others GREP_ARGUMENT... runs the packages that grep selects, except the concurrent packages.
race_others() {
  local others
  others=$(packages_in ./... | grep -vxFf <(packages_in "${concurrent[@]}") | grep -E "$@") || return 1
  # shellcheck disable=SC2086 # one word for each package
  OTTLA_TEST_FULL='' race 1 $others
}

readonly cli_packages='^\./internal/(cli|test/commands)(/|$)' sql_packages='^\./internal/(sql|engine|test/sqlsuite)(/|$)'
step_racecli() { race_others "$cli_packages"; }
step_racesql() { race_others "$sql_packages"; }
step_racerest() { race_others -v "$cli_packages|$sql_packages"; }
