package connectcmd

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker"
)

func TestSnapshotWaitsForItsOwnTables(t *testing.T) {
	type tables = []connectstatus.Table
	request := connectstatus.Request{ID: "1", Tables: []string{"s.a"}}
	running := func(list tables) worker.State {
		details := worker.Details{Tables: list, Requests: []connectstatus.Request{request}}
		return worker.State{State: "RUNNING", Details: details}
	}
	for want, task := range map[string]worker.State{
		"false <nil> ": {State: "RUNNING"}, // it has not read its offset yet
		"false <nil> reading s.a again: 5 of about 9 rows": running(
			tables{{Table: "s.a", State: "reading", Rows: 5, Total: 9, Requested: true}}),
		"true <nil> completed the snapshot of s.a": running(tables{{Table: "s.b", State: "suspended"}}),
		"true cannot repair the topic of s.a: no key ": running(
			tables{{Table: "s.a", State: "failed", Detail: "no key"}}),
		"true the connector has failed; the snapshot continues when it recovers: down ": {State: "FAILED", Trace: "down"},
	} {
		var out strings.Builder
		s := snapshotWatch{host: command.Host{Out: &out}, request: request}
		done, err := s.observe(worker.Status{Tasks: []worker.TaskStatus{{State: task}}})
		if got := fmt.Sprint(done, err, " ", strings.TrimSpace(out.String())); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
