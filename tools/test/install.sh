# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The part of ./test that installs programs.

# Debian has the KDC and ip there, outside the PATH of users.
PATH=$PATH:/usr/sbin

# What the tests of real systems need from the machine. They install the rest into the cache directory.
readonly systems=(kcat venv krb5kdc ip pg_ctlcluster pgbouncer mariadb-install-db mariadb-dump chromium haproxy)

# Debian's releases of these programs are too old, so ./test only checks them.
readonly runtimes=(javac mvn node)

# What a build of librdkafka needs.
# shellcheck disable=SC2034 # the steps use it
readonly native_build=(g++ make cmake zlib.h zstd.h openssl/ssl.h curl/curl.h)

# What the tests in a container engine need.
# shellcheck disable=SC2034 # the steps use it
readonly container_engine=(podman runc netavark aardvark-dns catatonit iptables dnsmasq)

# present NAME reports whether the machine has a program or a header, or does not need it.
present() {
  case $1 in
  venv) python3 -c 'import ensurepip, venv' 2>/dev/null ;;
  *.h) [ -e "/usr/include/$1" ] || compgen -G "/usr/include/*/$1" >/dev/null ;;
  netavark | aardvark-dns) have "$1" || [ -x "/usr/lib/podman/$1" ] ;;
  ip) have ip || [[ $OSTYPE != linux* ]] ;;
  # Root needs Debian's PostgreSQL: the server runs as another user, who cannot read the cache of root.
  pg_ctlcluster) have "$1" || { [ "$(id -u)" != 0 ] && have micromamba; } ;;
  *) have "$1" ;;
  esac
}

# debian_packages NAME... prints the packages of those programs and headers that are not present.
debian_packages() {
  local name
  for name; do
    present "$name" && continue
    case $name in
    venv) echo python3 python3-venv ;;
    krb5kdc) echo krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit ;;
    dnsmasq) echo dnsmasq-base ;; # this starts no service
    ip) echo iproute2 ;;
    mkfs.xfs) echo xfsprogs ;;
    pg_ctlcluster) echo postgresql ;;
    mariadb-install-db) echo mariadb-server-core mariadb-client-core ;; # these start no service
    mariadb-dump) echo mariadb-client ;;
    chromium) echo chromium fonts-dejavu-core ;;
    gcc) echo gcc libc6-dev ;;
    zlib.h) echo zlib1g-dev ;;
    zstd.h) echo libzstd-dev ;;
    openssl/ssl.h) echo libssl-dev ;;
    curl/curl.h) echo libcurl4-openssl-dev ;;
    *) echo "$name" ;;
    esac
  done | xargs
}

can_install() { have apt-get && [ "$(id -u)" = 0 ]; }

# apt_get SECONDS ARGUMENT... runs apt-get for at most that long. It first waits for the apt-get of another ./test,
# because apt-get update fails at once if the lists are locked.
apt_get() {
  DEBIAN_FRONTEND=noninteractive flock "$cache/apt.lock" \
    timeout "$1" apt-get -qq -o DPkg::Lock::Timeout=300 "${@:2}" >"$logs/apt" 2>&1
}

# apt_install ARGUMENT... updates the lists of packages once in a run, and runs apt-get install. The former lists may
# suffice, so a failed update is no error.
apt_install() {
  [ -e "$logs/updated" ] || apt_get 300 -o Acquire::Retries=0 update
  : >"$logs/updated"
  apt_get 1800 install --no-install-recommends -y "$@" && return 0
  tail -n 5 "$logs/apt"
  return 1
}

# install NAME... installs the programs and headers that are not present, or makes the run incomplete.
install() {
  local packages
  packages=$(debian_packages "$@")
  [ -n "$packages" ] || return 0
  if can_install; then
    say "installing with apt, for the whole machine: $packages"
    # shellcheck disable=SC2086 # one word for each package
    apt_install $packages && return 0
  fi
  if have apt-get; then
    incomplete "Debian packages" "sudo apt-get install --no-install-recommends $packages"
  else
    incomplete programs "install what Debian has in these packages: $packages"
  fi
}

# A run of selected tests does not upgrade PostgreSQL, because it would wait for apt-get update each time.
upgrades_postgres() { can_install && have pg_ctlcluster && [ ${#selection[@]} = 0 ]; }

# upgrade_postgres installs Debian's newest patch release, because even a patch release can change what the system
# catalogs contain. An offline machine keeps its release.
upgrade_postgres() {
  upgrades_postgres || return 0
  apt_install --only-upgrade '^postgresql-(client-)?[0-9]+$' ||
    say "cannot upgrade PostgreSQL; testing the installed one"
}

# has_runtime NAME makes the run incomplete unless the machine has the required release of a runtime, or a later one.
has_runtime() {
  local product release source found
  case $1 in
  javac) product=Java release=25 source=https://adoptium.net ;;
  mvn) product=Maven release=3.10 source=https://maven.apache.org ;;
  node) product=Node.js release=26 source=https://nodejs.org ;;
  esac
  found=$("$1" --version 2>/dev/null | grep -oE '[0-9]+(\.[0-9]+)*' | head -n 1)
  printf '%s\n' "$release" "$found" | sort -CV && return 0
  incomplete "$product $release" "install it from $source"
}

# tool NAME builds a tool of tools/go.mod into $cache/bin, unless it is current.
tool() {
  local want package
  want=$({ cat tools/go.mod tools/go.sum && go version; } | cksum)
  [ -x "$cache/bin/$1" ] && [ "$(cat "$cache/bin/$1.stamp" 2>/dev/null)" = "$want" ] && return 0
  package=$(sed -n "/^tool (/,/^)/s|^[[:space:]]*\(.*/$1\)\$|\1|p" tools/go.mod)
  say "building $1 into $cache/bin"
  compile go -C tools build -ldflags='-s -w' -o "$cache/bin/" "$package" && printf '%s' "$want" >"$cache/bin/$1.stamp"
}

node_tools_dir() { echo "$cache/node-tools-$(cat tools/package.json tools/package-lock.json | cksum | cut -d' ' -f1)"; }

# node_tools installs the packages of tools/package-lock.json, unless they are there.
node_tools() {
  local dir
  dir=$(node_tools_dir)
  [ -e "$dir.complete" ] && return 0
  have npm || return "$skipped" # has_runtime has reported it
  say "installing the packages of tools/package.json into $dir"
  mkdir -p "$dir" && cp tools/package.json tools/package-lock.json "$dir" &&
    npm ci --prefix "$dir" --ignore-scripts --no-audit --no-fund --loglevel error && : >"$dir.complete" && return 0
  incomplete "npm packages" "npm ci --prefix $dir"
}

# install_systems tries once in a run. The tests that need what it could not install skip themselves.
install_systems() {
  [ -e "$logs/installed" ] && return 0
  : >"$logs/installed"
  install "${systems[@]}"
  upgrade_postgres
  local name
  for name in "${runtimes[@]}"; do has_runtime "$name"; done
  node_tools
  # Debian has neither MySQL nor MongoDB.
  have micromamba || incomplete micromamba "see https://mamba.readthedocs.io; it installs MySQL and MongoDB"
}

# announce_installation says what will change on the machine.
announce_installation() {
  local packages
  packages=$(debian_packages "${systems[@]}")
  say "Go modules, Kafka's jars, Python and npm packages, and databases from conda-forge are downloaded on first use,"
  say "into the caches of Go, Maven, pip, npm and micromamba, and into $cache."
  if [ "$(id -u)" = 0 ]; then say "PostgreSQL does not run as root, so its builds go into /var/cache/ottla-test."; fi
  if upgrades_postgres; then
    say "If Debian has a newer patch release of PostgreSQL, apt installs it and restarts the machine's own clusters."
  fi
  if [ -n "$packages" ] && can_install; then
    say "These Debian packages will be installed. To avoid that, interrupt now and run ./test quick:"
    say "$packages"
    if [ -t 3 ]; then sleep 10; fi
  fi
}

start_installing() {
  announce_installation
  install_systems &
}

# with_systems COMMAND... runs tests that may start real systems. The value of OTTLA_TEST_SYSTEMS
# identifies the installed programs, so that Go reuses no result from before an installation or upgrade.
with_systems() {
  local -x NODE_PATH OTTLA_TEST_SYSTEMS
  local name
  install_systems
  if [ -e "$(node_tools_dir).complete" ]; then NODE_PATH=$(node_tools_dir)/node_modules; fi
  OTTLA_TEST_SYSTEMS=$({
    id -u
    cat /var/lib/dpkg/status
    for name in "${systems[@]}" "${runtimes[@]}" python3 micromamba; do ls -lL "$(command -v "$name")"; done
  } 2>/dev/null | cksum | cut -d' ' -f1)
  with_programs "$@"
}
