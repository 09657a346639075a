package connectcmd

import (
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker"
)

func TestCauseOfAJavaTrace(t *testing.T) {
	trace := "org.apache.kafka.connect.errors.ConnectException: Tolerance exceeded\n\tat a.B.c(B.java:1)\n" +
		"Caused by: java.io.IOException: disk full\n\tat d.E.f(E.java:2)\n\t... 3 more\n"
	if got := connectstatus.Cause(trace); got != "java.io.IOException: disk full" {
		t.Errorf("got %q", got)
	}
}

func TestTheStatusNamesTheTablesThatAreNotCaptured(t *testing.T) {
	task := worker.State{State: "RUNNING", Details: connectstatus.Details{Tables: []connectstatus.Table{
		{Table: "a", State: connectstatus.TableSkipped, Detail: "it has no key"},
		{Table: "b", State: connectstatus.TableReading},
		{Table: "c", State: connectstatus.TableSuspended, Detail: "a row is too large"},
	}}}
	rows := statusRows(worker.Status{Tasks: []worker.TaskStatus{{State: task}}})
	const want = "table a is not captured: it has no key|table c is suspended: a row is too large"
	if got := strings.Join(rows[1].Warnings, "|"); got != want {
		t.Errorf("got %q", got)
	}
}

func TestProgressInAPipe(t *testing.T) {
	var out strings.Builder
	now := time.Unix(0, 0)
	p := &StatusPrinter{Line: output.NewProgress(&out), Now: func() time.Time { return now }}
	show := func(after time.Duration, task worker.State) {
		now = now.Add(after)
		p.Show(worker.Status{
			Name:      "orders",
			Connector: worker.State{State: "RUNNING"},
			Tasks:     []worker.TaskStatus{{State: task}},
		})
	}
	snapshot := worker.State{
		State: "RUNNING",
		Details: worker.Details{
			Records:  500,
			Activity: "snapshot",
			Done:     500,
			Total:    900,
			Unit:     "rows",
			Warnings: []string{"slow"},
		},
	}
	show(0, worker.State{State: "RUNNING"})
	show(time.Second, snapshot) // too early
	show(9*time.Second, snapshot)
	show(time.Minute, snapshot) // unchanged
	show(0, worker.State{State: failed, Trace: "connection refused"})
	want := "orders running: 0 records (0 B)\nottla: warning: slow\n" +
		"orders running: 500 records (0 B), 50/s; snapshot: 500 of 900 rows\norders failed: 0 records (0 B); connection refused\n"
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", out.String(), want)
	}
}

func TestSQLInAMessageCanBePasted(t *testing.T) {
	const message = "run:\n\tALTER TABLE \"t\" REPLICA IDENTITY FULL"
	if got := rest.EscapeLines(message + "\x1b"); got != message+`\x1b` {
		t.Errorf("got %q", got)
	}
	if got := connectstatus.Cause(message); got != `run: ALTER TABLE "t" REPLICA IDENTITY FULL` {
		t.Errorf("got %q", got)
	}
}
