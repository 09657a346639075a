# shellcheck shell=bash disable=SC2154 # runner.sh sets the variables
# The part of ./test that lets a fresh clone reuse the results of another checkout.
#
# Go identifies a file that a test has read by its absolute path and its modification time. Both differ in a new clone,
# so every test with test data would run again. The tests therefore run in one copy for all checkouts, in which Git
# rewrites only the files whose content differs.

readonly copy=$cache/copy

# work_tree_id prints the ID of a Git tree with the files of the work tree, including uncommitted and new files.
work_tree_id() {
  local index
  index=$(git rev-parse --git-path index) && cp -p "$index" "$logs/index" || return 1
  GIT_INDEX_FILE=$logs/index git add --all && GIT_INDEX_FILE=$logs/index git write-tree
}

# update_copy gives the copy the files of the work tree. The copy borrows the history, from which tests build releases.
update_copy() {
  local tree objects
  tree=$(work_tree_id) && objects=$(git rev-parse --path-format=absolute --git-path objects) || return 1
  [ -d "$copy/.git" ] || git init --quiet "$copy" || return 1
  printf '%s\n' "$objects" >"$copy/.git/objects/info/alternates"
  git -C "$copy" read-tree --reset -u "$tree" && git -C "$copy" clean --quiet -ffdx
}

# in_copy COMMAND... runs tests in the copy. It runs them in the checkout if their results are not reused anyway, if they
# may write files (as with -update), if this is no Git checkout, or if another run has the copy.
in_copy() (
  if ! is_full && [[ ${#selection[@]} == 0 && -e .git ]] && have flock && exec 9>"$copy.lock" && flock -n 9; then
    update_copy && cd "$copy" || exit 1
  fi
  "$@" 9>&- # a server that outlives a test must not keep the lock
)
