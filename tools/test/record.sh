# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The part of ./test that remembers the results of shards. The record has a line for each run: the shard, its result, the
# commit, the time, the seconds and the ID of the tested files. Runs only append, so several checkouts can share the record.

readonly record=$cache/shards.txt
readonly shard_limit=$((25 * 60))

# content_id identifies the committed files, and is empty if they have changes. A commit's hash would not do: a rebase
# or a new message changes it, although no file changes.
content_id() { [ -z "$(clean_commit)" ] || git rev-parse --short=12 'HEAD^{tree}'; }

# shard_states prints a line for each shard: its name, its state, since when it waits, and the commit, the time and the
# seconds of its last pass. Every state but "passed" means that the shard is due.
shard_states() {
  all_shards | awk -v record="$record" -v content="$(content_id)" '
    BEGIN {
      while ((getline <record) > 0) {
        if ($6 "" == content) here[$1] = $2
        latest[$1] = $2 == "passed" ? "due" : $2
        if ($2 == "passed") pass[$1] = $3 " " $4 " " $5
        # A shard that this machine cannot complete goes to the end of the queue, or no other would get its turn.
        if ($2 != "failed") since[$1] = $4
      }
    }
    {
      state = $1 in here ? here[$1] : $1 in latest ? latest[$1] : "due"
      print $1, state, ($1 in since ? since[$1] : 0), ($1 in pass ? pass[$1] : "- never -")
    }'
}

# due_shards prints all shards under custom settings, because no recorded pass had such settings.
due_shards() { shard_states | awk -v all="${custom_settings:+1}" 'all || $2 != "passed" { print $1 }'; }

# next_shard prints the shard that has waited longest, and prefers a shard that is due. Chance decides between shards
# that have never passed, so that machines that start without a record do not all run the first shard.
next_shard() {
  local name state since
  shard_states | while read -r name state since _; do
    if [ "$state" = passed ]; then echo "1 $since $RANDOM $name"; else echo "0 $since $RANDOM $name"; fi
  done | sort | awk 'NR == 1 { print $4 }'
}

# shard_seconds SHARD prints how long the shard's last pass on this machine took, or else the estimate of SHARDS.
shard_seconds() {
  awk -v record="$record" -v shard="$1" -v seconds=$(($(shard_minutes "$1") * 60)) '
    BEGIN {
      while ((getline <record) > 0) if ($1 == shard && $2 == "passed") seconds = $5
      print seconds
    }'
}

list_shards() {
  local name state passed_on passed_at
  row() { printf '%-11s %-10s %-12s %-20s %7s  %s\n' "$@"; }
  row SHARD STATE COMMIT 'LAST PASS' MINUTES COVERS
  shard_states | while read -r name state _ passed_on passed_at _; do
    row "$name" "$state" "$passed_on" "$passed_at" "$(minutes "$(shard_seconds "$name")")" "$(shard_description "$name")"
  done
}

# record_shard RESULT SECONDS records a run of the shard $step. RESULT is passed, incomplete or failed.
record_shard() {
  if [ "$2" -gt $shard_limit ]; then say "$step took more than $((shard_limit / 60)) minutes; split it in tools/test/shards.sh"; fi
  if [[ -n $custom_settings || -z $content || $content != "$(content_id)" ]]; then
    say "not recorded, because the work tree has changes, or a variable changes what is tested"
    return 0
  fi
  echo "$step $1 ${commit:0:12} $(date -u +%Y-%m-%dT%H:%M:%SZ) $2 $content" >>"$record"
}
