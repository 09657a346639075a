# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The part of ./test that cuts the full tier into shards. The whole tier takes hours, so few people would ever finish
# it. A shard fits into a break, record.sh remembers which shards have passed, and affected.sh selects the shards of a change.

# name | how it runs | minutes on two cores | what it covers
#
# The minutes are an estimate for a machine that has not yet run the shard.
#
# "alone" and "shared" run the tests that RULES gives to the shard. "alone" runs one package at a time, with few parallel
# tests, because a JVM that is short of CPU misses its timeouts. "step" runs the step of the same name.
readonly SHARDS='
numbers    |alone | 1|binary size, idle memory and time to the first acknowledgement
containers |alone | 4|the image in Podman: alone, with Compose, with Testcontainers, and with Helm
diff       |alone | 6|the same requests to Ottla and to a live Apache Kafka
upgrades   |alone | 4|rolling upgrades from the latest release, and its connectors through an upgrade
lifecycle  |alone | 7|a secured cluster through an upgrade, a rollback, a restore and a switch-over
released   |alone | 2|the names and the stored data of the releases
migrate    |alone | 8|migration from Apache Kafka in place
migratetls |alone | 5|the same for a secured cluster with dedicated controllers
interop    |alone | 4|Apache Kafka in the same cluster, on the same files, and as the source of a standby
tools      |alone | 5|the command-line tools of Apache Kafka
faults     |alone |11|real processes that are killed, cut off or rebalanced under load
libraries  |alone | 5|every version of each client
kafka      |alone |11|the other tests with the clients and servers of Apache Kafka
volume     |alone |11|pipelines with much data, through faults
verify     |alone | 6|the comparison of a million captured rows with their source
cutovers   |alone |15|renamed tables, targets that are added later, round trips of values, and cut-overs
pipelines  |alone |16|the other pipelines, and the commands of the manual
copies     |alone | 1|copies of tables through schema migrations
matrix     |alone | 5|every writer against every reader
spark      |alone | 6|Iceberg tables and JDBC in Spark
lake       |alone | 8|Iceberg tables in the other engines
console    |alone |11|the web console, the clients of PostgreSQL, and Kafka Streams
postgres   |alone | 6|change capture from PostgreSQL
mysql      |alone |10|change capture from MySQL and MariaDB
databases  |alone | 6|the MongoDB and JDBC connectors
iceberg    |alone |22|the Iceberg sink
connect    |alone | 6|the other connectors, and the worker
sql        |shared|15|SQL: plans, functions and operators
sessions   |shared|10|SQL: statements against a cluster, views, and the protocol of PostgreSQL
sqlsuite   |shared|10|the queries that are compared with PostgreSQL
streams    |shared| 5|the stream engine and its Go library
storage    |shared| 6|logs, tiered storage, backups and disasters
simulation |shared| 6|simulated clusters
standby    |shared| 6|standbys
broker     |shared| 4|nodes, brokers, coordinators and the controller
commands   |shared| 6|the command line
benchmarks |alone | 2|the tests of the benchmarks
chart      |alone | 5|the Helm chart and the Compose file, with the released program as processes
platforms  |alone |19|the release files of all platforms
packages   |alone | 5|the installation of the archive, the .deb and the Go module
services   |shared|12|the console, the registry, the REST proxy, the Iceberg catalog, and their host
footprint  |shared|10|clients that try to exhaust the memory of a broker
rest       |shared|10|all other packages
lint       |step  | 2|the formatters and linters
racenode   |step  |18|the race detector on the concurrent packages of a node
raceconn   |step  |12|the race detector on the connectors and their worker
racehost   |step  |12|the race detector on the concurrent packages of the other services
racecli    |step  |21|the race detector on the command line
racesql    |step  | 5|the race detector on SQL and the stream engine
racerest   |step  |22|the race detector on the other packages
seeded     |step  | 6|a seed of a simulation gives the same run twice
clients    |step  | 9|the clients that are built from source
vuln       |step  | 1|known vulnerabilities
'

# shard, packages, and optionally tests
#
# A test belongs to the first rule that matches it, and the last rule matches all. So a new test or package is in exactly
# one shard without a change here. Both columns are regular expressions; the first must match the whole directory.
readonly RULES="
numbers     compat           $measurements
diff        compat           ^TestDiff
upgrades    compat           ^TestTwoVersions|RollingUpgrade
migratetls  compat           ^TestMigrationOfASecured
migrate     compat           ^TestMigration
interop     compat           ^TestInterop|BrokerJoins|^TestStandby|FromKafka
tools       compat           Tool|Command|^TestApply
faults      compat           ^TestKill|LosesNothing|ExactlyOnce
libraries   compat           ^TestClients|^TestLanguages|^TestTransactions
kafka       compat
volume      compat/pipeline  ThroughFaults|^TestGigabyte
verify      compat/pipeline  ^TestSmokeVerify
cutovers    compat/pipeline  Cutover|LaterTarget|Renamed|Swap|ValuesReadBack
pipelines   compat/pipeline
lifecycle   compat/company
copies      compat/migrations
upgrades    compat/matrix    ^TestUpgrade
matrix      compat/matrix
spark       compat/.*        ^TestSpark
lake        compat/lake
console     compat/(console|pgclients|streamsdsl|validation)
postgres    connect/postgres(/.*)?
mysql       connect/mysql(/.*)?
databases   connect/(mongodb|jdbc)(/.*)?
iceberg     connect/iceberg(/.*)?
connect     (connect|internal/worker)(/.*)?
released    internal/test/released
sessions    internal/sql/(session|runner|pgwire)
sql         internal/sql(/.*)?
sqlsuite    internal/test/sqlsuite
streams     (streams|internal/engine)(/.*)?
services    internal/(console|registry|restproxy|iceberg|host)(/.*)?
footprint   internal/kafka/footprint
storage     internal/(storage|tier|test/disaster)(/.*)?
simulation  internal/test/sim
standby     internal/(standby|test/(standbysim|mirrored|sites))(/.*)?
broker      internal/(node|broker|coord|metadata)(/.*)?
commands    internal/(cli|client|test/commands)(/.*)?
benchmarks  bench/.*
containers  release          ^TestEngine|^TestImage
chart       release          ^TestChart|^TestCompose
platforms   release          ^TestAllPlatforms
packages    release
rest        .*
"

all_shards() { awk -F' *[|]' 'NF == 4 { print $1 }' <<<"$SHARDS"; }
shard_mode() { awk -F' *[|]' -v name="$1" '$1 == name { print $2 }' <<<"$SHARDS"; }
shard_minutes() { awk -F' *[|]' -v name="$1" '$1 == name { print $3 + 0 }' <<<"$SHARDS"; }
shard_description() { awk -F' *[|]' -v name="$1" '$1 == name { print $4 }' <<<"$SHARDS"; }

# packages_in PATTERN... prints the directories of packages, as . and ./PATH.
packages_in() { go list "$@" | sed 's|^ottla\.dev/ottla|.|'; }

# package_imports PATTERN... prints a line for each package: the word "package", its directory, and what it and its tests
# import. A package of this module is written as its directory.
package_imports() {
  go list -e -f 'package {{.ImportPath}} {{join .Imports " "}} {{join .TestImports " "}} {{join .XTestImports " "}}' "$@" |
    sed 's#ottla\.dev/ottla#.#g'
}

# shard_plan SHARD prints a line for each call of go test: the values of -run and -skip, and then the packages.
shard_plan() {
  packages_in ./... | rules=$RULES awk -v shard="$1" '
    BEGIN { count = split(ENVIRON["rules"], rules, "\n") }
    {
      taken = "^$" # matches the tests of this package that earlier rules have
      for (i = 1; i <= count; i++) {
        columns = split(rules[i], rule, " ")
        if (columns == 0 || substr($0, 3) !~ "^(" rule[2] ")$") continue
        flags = (columns == 2 ? "." : rule[3]) " " taken
        if (rule[1] == shard) calls[flags] = calls[flags] " " $0
        if (columns == 2) break
        taken = taken "|" rule[3]
      }
    }
    END { for (flags in calls) print flags calls[flags] }'
}

# run_shard runs the shard $step.
run_shard() {
  local rc=0 plan run skip packages load=(-p "$cores" -parallel 4)
  case $(shard_mode "$step") in
  step) "step_$step"; return ;;
  alone) load=(-p 1 -parallel 2) ;;
  esac
  plan=$(shard_plan "$step") || return 1
  [ -n "$plan" ] || { say "no package matches the rules of this shard in tools/test/shards.sh"; return 1; }
  if [ "$step" = containers ]; then install "${container_engine[@]}" || return; fi
  if [ "$step" = chart ] && [[ $OSTYPE == linux* ]]; then install haproxy || return; fi
  if [ "$step" = storage ] && [[ $OSTYPE == linux* ]]; then install mkfs.xfs || return; fi
  while read -r run skip packages; do
    # With -p 1, go test would also compile on one core.
    # shellcheck disable=SC2086 # one word for each package
    build_tests $packages &&
      OTTLA_RELEASE=1 with_systems go_test pkgname "${load[@]}" -run "$run" -skip "$skip" $packages </dev/null || rc=1
  done <<<"$plan"
  return $rc
}
