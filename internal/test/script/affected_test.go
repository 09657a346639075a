package script_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// newAffectedRepo returns a repository with a few packages, and with the real rules of six shards. Their last passes
// took 1 to 6 minutes, in the order lake, diff, connect, kafka, mysql, sql.
func newAffectedRepo(t *testing.T) *scriptRepo {
	t.Helper()
	r := newScriptRepo(t)
	const file = "tools/test/shards.sh"
	kept := r.mustRun(`awk '!/^[a-z]+ +[|]/ || /^(lake|diff|connect|kafka|mysql|sql) /' ` + file)
	r.write(filepath.Join(r.dir, file), kept)
	r.mustRun(commitAll)
	r.hasPackages(".", "compat", "compat/lake", "connect/mysql", "connect/s3", "internal/iceberg", "internal/sql")
	r.write(filepath.Join(r.cache, "imports"), `package ottla.dev/ottla fmt
package ottla.dev/ottla/compat fmt
package ottla.dev/ottla/compat/lake fmt
package ottla.dev/ottla/connect/mysql fmt
package ottla.dev/ottla/connect/s3 ottla.dev/ottla/connect/mysql
package ottla.dev/ottla/internal/iceberg fmt
package ottla.dev/ottla/internal/sql fmt
`)
	r.write(r.recordFile(), "lake passed a t 60 a\ndiff passed a t 120 a\nconnect passed a t 180 a\n"+
		"kafka passed a t 240 a\nmysql passed a t 300 a\nsql passed a t 360 a\n")
	return r
}

func TestAChangeSelectsItsShards(t *testing.T) {
	r := newAffectedRepo(t)
	for _, c := range []struct{ file, text, shards string }{
		{"internal/sql/plan.go", "", "sql"},
		{"internal/iceberg/table.go", "", "lake"},
		{"connect/mysql/binlog.go", "", "connect mysql"},
		{"connect/mysql/testdata/deep/binlog.txt", "", "mysql"},
		{"compat/diff_test.go", "func TestDiffOfBytes(t *testing.T) {}", "diff"},
		{"compat/fixture_test.go", "func newFixture() {}", "diff kafka"},
		{"CHANGELOG.md", "", ""},
	} {
		r.write(filepath.Join(r.dir, c.file), c.text)
		r.expectRuns("./test affected HEAD && git clean -qfd", c.shards, "all good")
	}
}

func TestADeletedFileSelectsItsShards(t *testing.T) {
	r := newAffectedRepo(t)
	r.write(filepath.Join(r.dir, "internal/sql/plan.go"), "")
	r.mustRun(commitAll + " && git rm -q internal/sql/plan.go")
	r.expectRuns("./test affected HEAD", "sql", "all good")
}

func TestAffectedKeepsToItsTimeAndContinuesLater(t *testing.T) {
	r := newAffectedRepo(t)
	r.write(filepath.Join(r.dir, "connect/mysql/binlog.go"), "")
	r.write(filepath.Join(r.dir, "internal/iceberg/table.go"), "")
	r.mustRun(commitAll)
	// The package's own tests get the time first, although the tests of its importer are cheaper.
	r.expectRuns("./test affected HEAD~1 7m", "lake mysql", "incomplete")
	if out := r.mustRun("./test affected HEAD~1 2"); !strings.Contains(out, "./test full connect\n") {
		t.Errorf("the omitted shard is not named:\n%s", out)
	}
	r.expectRuns("./test affected HEAD~1 1h", "connect", "all good")
	r.expectRuns("./test affected HEAD~1", "", "all good")
}

func TestAffectedStopsAShardThatExceedsTheTime(t *testing.T) {
	r := newAffectedRepo(t)
	r.write(filepath.Join(r.dir, "internal/sql/plan.go"), "")
	r.mustRun(commitAll)
	// The time limit expires when the stub of the tests has started. The run would hang if that stub were left running.
	r.replaceSleep(`[ "$1" -gt 100 ] || exec $sleep 3600; until [ -e "$HOME/started" ]; do $sleep 0.01; done`)
	r.tool("gotestsum", `: >"$HOME/started"; sleep 60`)
	r.expectRuns("./test affected HEAD~1 1h", "sql", "incomplete")

	r.mustRun(`rm "$HOME/started"`)
	r.tool("gotestsum", `echo '{"Action":"fail"}' >"$6"; : >"$HOME/started"; sleep 60`)
	r.expectRuns("./test affected HEAD~1 1h", "sql", "failed")
}

func TestAffectedRejectsBadArguments(t *testing.T) {
	r := newAffectedRepo(t)
	for arguments, want := range map[string]string{
		"": "usage:", "20m": "20m is not a commit", "HEAD soon": "soon is not a time", "HEAD 0m": "0m is not a time",
	} {
		if out, ok := r.run("./test affected " + arguments); ok || !strings.Contains(out, want) {
			t.Errorf("./test affected %s: success %v, want %q in:\n%s", arguments, ok, want, out)
		}
	}
}

// A directory that is renamed would otherwise stop selecting its shards, and nothing would report that.
func TestWatchesNameShardsAndPathsThatExist(t *testing.T) {
	r := newScriptRepo(t)
	var paths strings.Builder
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, _ fs.DirEntry, err error) error {
		if name == ".git" {
			return fs.SkipDir
		}
		paths.WriteString("/" + name + "\n")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	shards := r.mustRun("./test shards")
	for line := range strings.Lines(r.mustRun(`. tools/test/affected.sh && grep . <<<"$WATCHES"`)) {
		shard, pattern, _ := strings.Cut(line, " ")
		if !strings.Contains(shards, "\n"+shard+" ") {
			t.Errorf("%s is not a shard", shard)
		}
		for _, word := range regexp.MustCompile(`[A-Za-z0-9]{3,}`).FindAllString(pattern, -1) {
			if !regexp.MustCompile(word + `[._/\n]`).MatchString(paths.String()) {
				t.Errorf("%s watches %s, which is in no path", shard, word)
			}
		}
	}
}
