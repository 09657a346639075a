package script_test

import (
	"strings"
	"testing"
)

func TestTheRaceStepRunsTheChangedComponents(t *testing.T) {
	r := newScriptRepo(t)
	const all = "./internal/storage ./internal/broker ./internal/broker/api ./internal/node ./connect/s3"
	r.hasPackages(strings.Fields(all)...)
	r.mustRun(`mkdir -p internal/{storage,broker/queue,node,text} connect/s3
		git() { command git -c user.name=test -c user.email=test@example.com "$@"; }
		lines() { for ((i = 0; i < $1; i++)); do echo $i; done >"$2" && git add "$2"; }
		lines 9 internal/storage/old.go && GIT_COMMITTER_DATE='2030-01-01 12:00' git commit -qm old
		lines 1 internal/storage/log.go && lines 2 internal/broker/queue/a.go && lines 3 internal/node/a.go
		lines 4 connect/s3/a.go && lines 5 internal/text/a.go && GIT_COMMITTER_DATE='2030-01-03 12:00' git commit -qm new`)
	r.tool("gotestsum", `echo "$*" | sed 's/.*-parallel 4 //' >"$HOME/ran"; [ ! -e "$HOME/fail" ]`)
	const broker = "./internal/broker ./internal/broker/api"
	for _, c := range []struct{ command, want string }{
		{"./test race", broker + " ./internal/node ./connect/s3"}, // the first run on a machine
		{"./test race", ""},
		{"echo 1 >internal/storage/log.go; ./test race", "./internal/storage"},
		{`echo 1 >internal/broker/queue/a.go; : >"$HOME/fail"; ! ./test race`, broker},
		{`rm "$HOME/fail"; ./test race`, broker},
		{"for a in internal/*/ connect/s3/; do echo 1 >${a}b.go; done; ./test race", all},
		{"./test full race", all},
	} {
		got := r.mustRun(`echo >"$HOME/ran"; { ` + c.command + `; } >/dev/null && cat "$HOME/ran"`)
		if got != c.want+"\n" {
			t.Fatalf("%s: tested %q, want %q", c.command, got, c.want)
		}
	}
}
