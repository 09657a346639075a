package main

import (
	"strings"
	"testing"

	"ottla.dev/ottla/connect/connectmain"
	"ottla.dev/ottla/ottlatest"
)

func TestTheCounterRunsOnce(t *testing.T) {
	broker := ottlatest.NewCluster(t).Bootstrap()[0]
	for _, step := range []struct{ command, want string }{
		{"connect run counter.json", "counter finished: 3 records"},
		{"connect run counter.json", "counter finished: 0 records"},
		{"consume numbers --end -o {value}", "1\n2\n3\n"},
	} {
		var stdout, stderr strings.Builder
		code := connectmain.Run(t.Context(), plugins(), strings.Fields("example "+step.command+" -b "+broker), nil,
			&stdout, &stderr)
		if out := stdout.String() + stderr.String(); code != 0 || !strings.Contains(out, step.want) {
			t.Fatalf("%s: exit code %d, and no %q in\n%s", step.command, code, step.want, out)
		}
	}
}
