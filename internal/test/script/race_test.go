package script_test

import (
	"path/filepath"
	"testing"
)

func TestTheRaceStepRunsChangedPackagesAndTheirDirectImporters(t *testing.T) {
	r := newScriptRepo(t)
	r.write(filepath.Join(r.cache, "imports"), `package ottla.dev/ottla/internal/storage fmt
package ottla.dev/ottla/internal/broker ottla.dev/ottla/internal/storage
package ottla.dev/ottla/internal/node ottla.dev/ottla/internal/broker
package ottla.dev/ottla/connect/s3 fmt
`)
	r.mustRun("mkdir -p internal/storage internal/broker/queue")
	const all = "./internal/storage ./internal/broker ./internal/node ./connect/s3"
	r.tool("gotestsum", `echo "$*" | sed 's/.*-parallel 4 //' >"$HOME/ran"; [ ! -e "$HOME/fail" ]`)
	for _, c := range []struct{ command, want string }{
		{"./test race", all},
		{"./test race", ""},
		{"echo 1 >internal/storage/log.go; ./test race", "./internal/storage ./internal/broker"},
		{`echo 1 >internal/broker/queue/a.go; : >"$HOME/fail"; ! ./test race`, "./internal/broker ./internal/node"},
		{`rm "$HOME/fail"; ./test race`, "./internal/broker ./internal/node"},
		{"./test full race", all},
		{"echo 1 >go.mod; ./test race", all},
	} {
		got := r.mustRun(`echo >"$HOME/ran"; { ` + c.command + `; } >/dev/null && cat "$HOME/ran"`)
		if got != c.want+"\n" {
			t.Fatalf("%s: tested %q, want %q", c.command, got, c.want)
		}
	}
}
