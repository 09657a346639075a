# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The part of ./test that remembers the results of shards. The record is committed, so that a fresh clone knows them.
# It has a shard's last pass, and after that line the shard's latest run if that did not pass.

readonly record=tools/test/shards.txt
readonly shard_limit=$((25 * 60))

# content_id identifies all committed files except the record, and is empty if they have changes. A commit's hash would
# not do: committing the record changes it, and so does a rebase that changes no file.
content_id() {
  [ -n "$(clean_commit)" ] || return 0
  git ls-tree -r HEAD | awk -v record=$record '$4 != record' | git hash-object --stdin | cut -c1-12
}

# shard_states prints a line for each shard: its name, its state, since when it waits, and the commit, the time and the
# seconds of its last pass. Every state but "passed" means that the shard is due.
shard_states() {
  all_shards | awk -v record=$record -v content="$(content_id)" '
    BEGIN {
      while ((getline <record) > 0) {
        state[$1] = $2 == "passed" && $6 "" != content ? "due" : $2
        if ($2 == "passed") pass[$1] = $3 " " $4 " " $5
        # A shard that this machine cannot complete goes to the end of the queue, or no other would get its turn.
        if ($2 != "failed") since[$1] = $4
      }
    }
    { print $1, ($1 in state ? state[$1] : "due"), ($1 in since ? since[$1] : 0), ($1 in pass ? pass[$1] : "- never -") }'
}

# due_shards prints all shards under custom settings, because no recorded pass had those.
due_shards() { shard_states | awk -v all="${custom_settings:+1}" 'all || $2 != "passed" { print $1 }'; }

# next_shard prints the shard that has waited longest, and prefers one that is due.
next_shard() { shard_states | awk '{ print ($2 == "passed"), $3, $1 }' | sort -s -k1,2 | awk 'NR == 1 { print $3 }'; }

list_shards() {
  local name state passed_on passed_at seconds
  row() { printf '%-11s %-10s %-12s %-20s %7s  %s\n' "$@"; }
  row SHARD STATE COMMIT 'LAST PASS' SECONDS COVERS
  shard_states | while read -r name state _ passed_on passed_at seconds; do
    row "$name" "$state" "$passed_on" "$passed_at" "$seconds" "$(shard_description "$name")"
  done
  printf '\n./test next runs %s\n' "$(next_shard)"
}

# record_shard RESULT SECONDS records a run of the shard $step. RESULT is passed, incomplete or failed.
record_shard() {
  if [ "$2" -gt $shard_limit ]; then say "$step took more than $((shard_limit / 60)) minutes; split it in tools/test/shards.sh"; fi
  if [[ -n $custom_settings || -z $content || $content != "$(content_id)" ]]; then
    say "not recorded, because the work tree has changes, or a variable changes what is tested"
    return 0
  fi
  {
    awk -v shard="$step" -v result="$1" '$1 != shard || $2 == "passed" && result != "passed"' $record
    echo "$step $1 ${commit:0:12} $(date -u +%Y-%m-%dT%H:%M:%SZ) $2 $content"
  } | LC_ALL=C sort -s -k1,1 >"$logs/shards.txt" && cp "$logs/shards.txt" $record && say "recorded in $record; commit it"
}
