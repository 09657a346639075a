# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The steps of ./test that read the code without running it.

step_lint() {
  local rc=0 check checks='format density tidy go js python'
  for check in $checks; do
    say "$check"
    doing "checks left: $check${checks#*"$check"}"
    "lint_$check" || [ $? = "$skipped" ] || rc=1
  done
  return $rc
}

lint_format() {
  local bad
  tool gofumpt && bad=$("$cache/bin/gofumpt" -l .) || return 1
  [ -z "$bad" ] && return 0
  say "not formatted; run $cache/bin/gofumpt -w on:"
  printf '%s\n' "$bad"
  return 1
}

lint_density() {
  go -C tools test ./... || return 1
  go -C tools run ./density "$PWD" && return 0
  say "tools/density/main.go has the rules. To wrap long lines: go -C tools run ./density -fix \"\$PWD\""
  return 1
}

source_checksums() { find . \( -name '*.go' -o -name '*.md' \) -not -path './.git/*' -print0 | sort -z | xargs -0 cksum; }

lint_tidy() {
  local before rc=0
  go mod tidy -diff || { say "go.mod is not tidy"; rc=1; }
  # This module takes its versions from the main module, so it stops building when they change.
  go -C bench/latency mod tidy -diff || { say "run: go -C bench/latency mod tidy"; rc=1; }
  before=$(source_checksums)
  GOFLAGS="$GOFLAGS -vet=off" go generate ./... || rc=1
  diff <(printf '%s\n' "$before") <(source_checksums) || { say "go generate changed files; commit them"; rc=1; }
  return $rc
}

lint_go() {
  local rc=0 module
  tool golangci-lint || return 1
  for module in . tools bench/latency; do
    (cd $module && GOGC=400 "$cache/bin/golangci-lint" run --allow-parallel-runners ./...) || rc=1
  done
  go -C bench/latency test ./... || rc=1 # no other step leaves the main module
  return $rc
}

lint_js() {
  local rc=0
  local -x NODE_PATH
  has_runtime node && node_tools || return
  NODE_PATH=$(node_tools_dir)/node_modules
  node "$NODE_PATH/typescript/bin/tsc" --project tools/tsconfig.json || rc=1
  node "$NODE_PATH/eslint/bin/eslint.js" --config tools/eslint.config.mjs --max-warnings 0 internal/console compat/console || rc=1
  return $rc
}

# lint_python runs ruff on all Python files, and mypy on those that are not part of one test.
lint_python() {
  local rc=0 dir
  install venv || return
  dir=$cache/python-tools-$(cksum <tools/requirements.txt | cut -d' ' -f1)
  if [ ! -e "$dir.complete" ]; then
    say "installing the packages of tools/requirements.txt into $dir"
    python3 -m venv --clear "$dir" && "$dir/bin/python" -m pip install --quiet -r tools/requirements.txt || return 1
    : >"$dir.complete"
  fi
  "$dir/bin/python" -m ruff check --quiet --no-cache --config tools/ruff.toml . || rc=1
  # shellcheck disable=SC2046 # one word for each file
  "$dir/bin/python" -m mypy --strict --python-version "$(<.python-version)" --ignore-missing-imports --cache-dir "$dir/cache" \
    $(find . -name '*.py' -not -path './compat/*' -not -path '*/testdata/*' -not -path '*/node_modules/*') || rc=1
  return $rc
}

# govulncheck is installed, not started by go run, which would turn its exit code 3 (vulnerabilities
# found) into 1. OTTLA_VULN_DB names another database, such as a local copy.
step_vuln() {
  local out
  GOBIN=$cache/bin compile go install golang.org/x/vuln/cmd/govulncheck@v1.11.0 || return 1
  out=$("$cache/bin/govulncheck" ${OTTLA_VULN_DB:+-db "$OTTLA_VULN_DB"} ./... 2>&1)
  case $?:$out in
  0:*) printf '%s\n' "$out" ;;
  1:*"Get \"${OTTLA_VULN_DB:-https://vuln.go.dev}"*)
    say "$out"
    incomplete "the vulnerability database" "OTTLA_VULN_DB=file:///PATH/OF/A/COPY ./test vuln"
    ;;
  *) printf '%s\n' "$out"; return 1 ;;
  esac
}
