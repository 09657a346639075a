# shellcheck shell=bash disable=SC2154,SC2034 # the parts of ./test share variables
# The part of ./test that selects the shards which a change most likely affects.
#
# Go's import graph cannot decide that: nearly every test starts a node, and so depends on nearly every package. A changed
# file therefore selects shards in three ways. If time is short, a shard with a lower rank goes first.
#
#   1  The shard has the tests of the file's package.
#   2  WATCHES lists the file for the shard, because the shard tests that code through a running program.
#   3  The shard has the tests of a package that imports the file's package directly.

# shard, and the paths that it watches: a regular expression that must match the start of a path
readonly WATCHES='
numbers     cmd/|go\.mod|internal/(node|host|cli/servecmd)/
containers  Dockerfile|deploy/|internal/cli/servecmd/
diff        internal/(broker|coord|kafka|metadata/controller|security/acl)/
upgrades    internal/(storage|broker|metadata|coord|kafka/record|tier|sys/build)/
lifecycle   internal/(node|host|standby|security|tier/(backup|restore)|cli/(servecmd|restorecmd|standbycmd))/
released    internal/(cli|kafka/config|kafka/record|storage|engine|sql|registry|worker|tier)/|streams/|connect/[^/]*$|[^/]*\.go$
migrate     internal/(metadata|node|cli/migratecmd)/
migratetls  internal/(metadata|security|cli/migratecmd)/
interop     internal/(storage|broker|metadata|standby|kafka/(batch|record))/
tools       internal/(broker/api|cli/kafkatool|client/(admin|apply)|metadata/controller)/
faults      internal/(storage|broker|metadata|coord|node|tier)/
libraries   internal/(broker/api|coord|kafka/(batch|wire)|security)/
kafka       internal/(broker|coord|security|kafka|tier)/
volume      internal/(worker|engine|client/fetch)/|connect/(internal|postgres|jdbc|s3)/
verify      connect/(internal/(verify|cdc|incremental)|postgres|jdbc)/|internal/cli/connectcmd/
pipelines   docs/users/|README\.md|examples/|streams/|internal/(worker|host|sql|restproxy|client/health|cli/connectcmd)/
copies      connect/(internal/cdc|postgres|mysql|jdbc|iceberg)/|internal/worker/task/
matrix      connect/|streams/|internal/(data|restproxy|sql/table|worker/(task|topictable)|console/payload|cli/(tablecmd|connectcmd))
spark       internal/(iceberg|sql/pg[a-z]*)/|connect/iceberg/
lake        internal/(iceberg|data/columnar)/|connect/iceberg/
console     streams/|internal/(console|engine|registry|sql/pg[a-z]*|broker/schemacheck)/
postgres    connect/internal/(cdc|incremental)/|internal/data/change/
mysql       connect/internal/(cdc|incremental)/|internal/data/change/
databases   connect/internal/(cdc|incremental)/|internal/data/change/
iceberg     internal/iceberg/
connect     internal/(data|client/statetopic)/
sql         internal/(data|engine)/
sessions    internal/(sql|data|engine|client/fetch)/
sqlsuite    internal/(sql|data|engine)/
streams     internal/(data|client/fetch)/
footprint   internal/node/footprint|internal/broker/api/.*footprint
storage     internal/(sys/(vfs|objstore)|kafka/batch)/
simulation  internal/(storage|broker|metadata|coord|node|tier)/
standby     internal/(broker|metadata/(mirror|standbyop)|client/standbyctl)/
broker      internal/(storage|kafka|security)/
chart       deploy/|internal/sys/build/
platforms   release/|go\.mod|.*_(darwin|other)\.go$
packages    release/|README\.md|docs/users/(installing|embedding)\.md|go\.mod|internal/sys/build/
rest        internal/host/|test$|tools/test/|\.ci/
lint        .*\.(go|js|mjs|py)$|tools/|\.golangci\.yml
racenode    internal/(node|storage|broker|coord|metadata|tier|standby)/|go\.mod
raceconn    internal/worker/|connect/|go\.mod
racehost    internal/(registry|console|restproxy|client/(fetch|statetopic)|engine/runtime|sql/(pgwire|runner))/|go\.mod
racecli     internal/cli/
racesql     internal/(sql|engine)/|streams/
racerest    internal/(client|host|iceberg|security|sys)/
seeded      tools/seeded/|internal/test/(sim|standbysim)/
clients     compat/(rust|node)/|compat/libraries_test\.go
vuln        go\.(mod|sum)
'

# changed_files COMMIT prints the files that differ from the commit in the work tree, including new and deleted files.
changed_files() { git diff --name-only --no-renames "$1" -- && git ls-files --others --exclude-standard; }

# tests_in_file FILE prints the names of the tests that a file declares.
tests_in_file() { [[ $1 != *_test.go || ! -f $1 ]] || sed -nE 's/^func ((Test|Fuzz|Example)[A-Za-z0-9_]*)\(.*/\1/p' "$1"; }

# rank_shards COMMIT prints the rank and the name of each shard that a change since the commit selects.
rank_shards() {
  local file
  {
    package_imports ./...
    changed_files "$1" | while read -r file; do echo "file ./$file $(tests_in_file "$file" | xargs)"; done
  } | rules=$RULES watches=$WATCHES awk '
    function select(shard, rank) { if (!(shard in ranks) || rank < ranks[shard]) ranks[shard] = rank }

    # select_tests selects the shard of one test of a package, or the shards of all its tests if test is empty.
    function select_tests(package, test, rank,    i, columns, rule) {
      for (i = 1; i <= rule_count; i++) {
        columns = split(rules[i], rule, " ")
        if (columns == 0 || substr(package, 3) !~ "^(" rule[2] ")$") continue
        if (columns == 3 && test != "" && test !~ rule[3]) continue
        # A rule such as "spark" covers many packages, of which most have no test with its name.
        if (columns == 3 && test == "" && rule[2] ~ /\*/) continue
        select(rule[1], rank)
        if (columns == 2 || test != "") return
      }
    }

    # package_of returns the nearest package above a file, so that test data and embedded files count. The root package
    # has only Go files.
    function package_of(path,    dir) {
      for (dir = path; sub(/\/[^\/]*$/, "", dir); ) if (dir in imports) return dir == "." && path !~ /^\.\/[^\/]*\.go$/ ? "" : dir
    }

    BEGIN {
      rule_count = split(ENVIRON["rules"], rules, "\n")
      watch_count = split(ENVIRON["watches"], watches, "\n")
    }
    $1 == "package" { imports[$2] = $0 " "; next }
    {
      changed = package_of($2)
      only_tests = $2 ~ /_test\.go$|\/testdata\//
      for (i = 3; i <= NF; i++) select_tests(changed, $i, 1)
      if (NF == 2 && changed != "" && $2 !~ /README\.md$/) select_tests(changed, "", 1)
      for (i = 1; i <= watch_count; i++) {
        if (split(watches[i], watch, " ") != 2 || substr($2, 3) !~ "^(" watch[2] ")") continue
        if (!only_tests || watch[1] ~ /^(lint|seeded|clients)$/) select(watch[1], 2)
      }
      if (changed == "" || only_tests || $2 !~ /\.go$/) next
      for (importer in imports) if (index(imports[importer], " " changed " ")) select_tests(importer, "", 3)
    }
    END { for (shard in ranks) print ranks[shard], shard }'
}

# duration_seconds DURATION converts a time such as 20m to seconds. A plain number counts minutes.
duration_seconds() {
  [[ $1 =~ ^([1-9][0-9]*)(s|m|h|)$ ]] || return 1
  case ${BASH_REMATCH[2]} in
  s) echo "${BASH_REMATCH[1]}" ;;
  h) echo $((BASH_REMATCH[1] * 3600)) ;;
  *) echo $((BASH_REMATCH[1] * 60)) ;;
  esac
}

# choose_affected COMMIT [TIME] sets shards to the affected shards that are due and fit into the time, cheapest first.
# It sets omitted to the other affected shards that are due, and deadline to the time.
choose_affected() {
  local due ranked name seconds planned=0 chosen=''
  if [[ $# -lt 1 || $# -gt 2 ]]; then
    printf 'usage: ./test affected COMMIT [TIME], such as ./test affected origin/main 20m\n' >&2
    return 2
  fi
  git rev-parse --quiet --verify "$1^{commit}" >/dev/null || { printf '%s is not a commit\n' "$1" >&2; return 2; }
  if [ $# = 2 ] && ! deadline=$(duration_seconds "$2"); then
    printf '%s is not a time, such as 90s, 20m or 2h\n' "$2" >&2
    return 2
  fi
  ranked=$(rank_shards "$1") || return 1
  due=" $(due_shards | xargs) "
  while read -r _ seconds name; do
    [[ -n $name && $due == *" $name "* ]] || continue
    if [[ -n $deadline ]] && ((planned + seconds > deadline)); then
      omitted+=" $name"
    else
      planned=$((planned + seconds))
      chosen+="$seconds $name"$'\n'
    fi
  done < <(while read -r rank name; do
    [ -z "$name" ] || echo "$rank $(shard_seconds "$name") $name"
  done <<<"$ranked" | sort -n -k1,1 -k2,2)
  shards=$(printf '%s' "$chosen" | sort -n | cut -d' ' -f2)
}

# until_deadline COMMAND... ends the command and its children at $deadline, and then returns $stopped. An estimate can be
# far too low, for example with an empty build cache.
until_deadline() {
  local job timer rc
  set -m # each job gets a process group, which one signal ends
  "$@" &
  job=$!
  { sleep $((deadline > SECONDS ? deadline - SECONDS : 0)) && : >"$logs/stopped" && kill -- -$job; } >/dev/null 2>&1 &
  timer=$!
  set +m
  # The terminal sends Ctrl-C only to the script's own process group.
  # shellcheck disable=SC2064 # the IDs are known now
  trap "kill -- -$job -$timer; exit 130" INT TERM
  wait $job 2>/dev/null
  rc=$?
  kill -- -$timer 2>/dev/null
  wait $timer 2>/dev/null
  if [[ $rc != 0 && -e $logs/stopped ]]; then return "$stopped"; fi
  return $rc
}
