package workcheck

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/worker/group"
	"ottla.dev/ottla/internal/worker/store"
)

// describe returns one line for each part: its kind, name, state, cause and fix.
func describe(parts []condition.Part) string {
	var lines []string
	for _, p := range parts {
		lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s %s %s %s %s", p.Kind, p.Name, p.State, p.Cause, p.Fix)))
	}
	return strings.Join(lines, "\n")
}

// match compares text with one regular expression for each of its lines.
func match(text string, lines ...string) error {
	if want := strings.Join(lines, "\n"); !regexp.MustCompile("^" + want + "$").MatchString(text) {
		return fmt.Errorf("got\n%s\nwant\n%s", text, want)
	}
	return nil
}

func partsOf(found []assessment) (parts []condition.Part) {
	for _, f := range worstOfEach(found) {
		parts = append(parts, f.Part)
	}
	return parts
}

// A sinkScene is a connector with one task. Both run on one worker, until a test changes something.
type sinkScene struct {
	connectCluster
	sink            *store.Connector
	connector, task store.Status
}

func newSinkScene() *sinkScene {
	running := store.Status{State: store.State{State: store.Running, WorkerID: "a:8083"}, Revision: 9}
	s := &sinkScene{connector: running, task: running}
	s.topic = defaultConfigTopic
	s.connectors = []store.Connector{{
		Name:          "out",
		Config:        map[string]string{"connector.class": "FileStreamSink"},
		Revision:      5,
		Target:        store.Started,
		Tasks:         []map[string]string{{}},
		TasksRevision: 8,
	}}
	s.sink = &s.connectors[0]
	s.workers = workers{members: 1, plan: group.Plan{
		Owners:  map[store.Unit]string{{Connector: "out", Task: store.NoTask}: "m", {Connector: "out"}: "m"},
		Workers: map[string]string{"m": "a:8083"},
	}}
	s.status = func(u store.Unit) store.Status {
		if u.IsTask() {
			return s.task
		}
		return s.connector
	}
	return s
}

func (s *sinkScene) writeTables(class, tables string) {
	s.sink.Config = map[string]string{"connector.class": class, "iceberg.tables": tables}
}

func (s *sinkScene) failTask(trace string) {
	s.task.State.State = store.Failed
	s.task.Trace = trace
}

func TestStoredConnectorsAreJudged(t *testing.T) {
	now := time.UnixMilli(1_800_000_000_000)
	const (
		connectorWorks = "connector out working"
		taskWorks      = "task out-0 working"
		unassigned     = " failed it is not assigned .*"
	)
	for name, c := range map[string]struct {
		change func(*sinkScene)
		want   []string
	}{
		"running": {func(*sinkScene) {}, []string{connectorWorks, taskWorks}},
		"a table is suspended": {
			func(s *sinkScene) {
				s.task.Details.Tables = []connectstatus.Table{
					{Table: "s.a", State: connectstatus.TableReading},
					{Table: "s.b", State: connectstatus.TableSuspended, Detail: "too large"},
				}
			},
			[]string{
				connectorWorks, "task out-0 failed table s.b is suspended: too large .*ottla connect snapshot out .*",
			},
		},
		"a topic is held": {
			func(s *sinkScene) {
				s.task.Details.Tables = []connectstatus.Table{
					{Table: "b", State: connectstatus.TableHeld, Detail: "too long"},
				}
			},
			[]string{connectorWorks, "task out-0 failed the records of b wait: too long .*"},
		},
		"a dead worker has left RUNNING": {
			func(s *sinkScene) { s.workers = workers{} },
			[]string{"connector out failed no Connect worker .* ottla.connect.enable=true .*"},
		},
		"workers with other topics": {
			func(s *sinkScene) {
				s.topic = "etl"
				s.workers = workers{}
			},
			[]string{"connector out@etl failed no Connect worker .* config.storage.topic=etl; .* delete topic etl"},
		},
		"a mirror that has ended": {
			func(s *sinkScene) {
				s.topic = "mm2-configs.old.internal"
				s.workers = workers{}
			},
			[]string{"connector out@mm2-configs.old.internal degraded no Connect worker .*ottla connect mirror.*"},
		},
		"paused, and without a worker": {
			func(s *sinkScene) {
				s.sink.Target = store.Paused
				s.workers = workers{}
			},
			[]string{"connector out paused", "task out-0 paused"},
		},
		"stopped after a failure": {
			func(s *sinkScene) {
				s.sink.Target = store.Stopped
				s.failTask("disk full")
			},
			[]string{"connector out paused"},
		},
		"resumed, but the worker has not noticed": {
			func(s *sinkScene) { s.task.State.State = store.Paused },
			[]string{connectorWorks, "task out-0" + unassigned},
		},
		"the status is from the former owner": {
			func(s *sinkScene) { s.task.WorkerID = "b:8083" },
			[]string{connectorWorks, "task out-0" + unassigned},
		},
		"the status is older than the task's config": {
			func(s *sinkScene) {
				s.connector.Revision = 7
				s.task.Revision = 7
			},
			[]string{connectorWorks, "task out-0" + unassigned},
		},
		"a rebalance": {
			func(s *sinkScene) { s.workers = workers{members: 2, rebalancing: true} },
			[]string{"connector out" + unassigned, "task out-0" + unassigned},
		},
		"a failure has one line, and no password": {
			func(s *sinkScene) {
				s.failTask("cannot open postgres://ann:dummy@db/shop\nconnection refused")
				s.task.Details.Lag = new(int64(3))
			},
			[]string{
				connectorWorks,
				`task out-0 failed it has failed \(lag 3\): cannot open postgres://ann:\[hidden\].db/shop; ` +
					"connection refused .*ottla connect restart out --failed`",
			},
		},
		"warnings and skipped records": {
			func(s *sinkScene) {
				s.connector.Details.Warnings = []string{"topci: unknown"}
				s.task.Details = store.Details{Skipped: 2, LastError: "not JSON"}
			},
			[]string{"connector out degraded topci: unknown .*", "task out-0 degraded it has skipped 2 .*not JSON .*"},
		},
		"a failure that is over, and a short wait": {
			func(s *sinkScene) {
				s.task.Details = store.Details{Failures: 4, WaitingFor: "Kafka", WaitingSince: now.UnixMilli() - 9000}
			},
			[]string{connectorWorks, taskWorks},
		},
		"a write that hangs": {
			func(s *sinkScene) {
				s.task.Details = store.Details{WaitingFor: "Kafka", WaitingSince: now.Add(-time.Hour).UnixMilli()}
			},
			[]string{connectorWorks, "task out-0 degraded it has waited 1h0m0s for Kafka .*"},
		},
		"tables follow their sink": {
			func(s *sinkScene) {
				s.writeTables("org.apache.iceberg.connect.IcebergSinkConnector", "db.a, db.b")
				s.failTask("no catalog")
			},
			[]string{
				connectorWorks, "table db.a failed connector out does not write it: .*no catalog .*",
				"table db.b failed .*", "task out-0 failed .*",
			},
		},
		"a table without a worker": {
			func(s *sinkScene) {
				s.writeTables("IcebergSink", "db.a")
				s.workers = workers{}
			},
			[]string{"connector out failed .*", "table db.a failed .*no Connect worker .*"},
		},
		"a paused table": {
			func(s *sinkScene) {
				s.writeTables("IcebergSinkConnector", "db.a")
				s.sink.Target = store.Paused
			},
			[]string{"connector out paused", "table db.a paused", "task out-0 paused"},
		},
		"warnings go to their tables, also to routed ones": {
			func(s *sinkScene) {
				s.writeTables("IcebergSink", "db.a,db.b")
				s.task.Details.Findings = []finding.Finding{
					{Level: finding.Bad, Subject: "db.a", What: "maintenance failed: access denied"},
					{Level: finding.Warn, Subject: "db.routed", What: "it " + iceberg.IncompletePhrase},
				}
				for _, f := range s.task.Details.Findings {
					s.task.Details.Warnings = append(s.task.Details.Warnings, iceberg.TableWarning(f))
				}
			},
			[]string{
				connectorWorks, "table db.a failed maintenance failed: access denied .*", "table db.b working",
				"table db.routed degraded it may differ .*", taskWorks,
			},
		},
		"a warning without a finding counts for the task": {
			func(s *sinkScene) {
				s.writeTables("IcebergSink", "db.a")
				s.task.Details.Warnings = []string{"table db.a: maintenance failed"}
			},
			[]string{connectorWorks, "table db.a working", "task out-0 degraded table db.a: maintenance failed .*"},
		},
		"the tables of other connectors are not Iceberg's": {
			func(s *sinkScene) { s.task.Details.Warnings = []string{"table shop.orders: no key"} },
			[]string{connectorWorks, "task out-0 degraded table shop.orders: no key .*"},
		},
	} {
		s := newSinkScene()
		c.change(s)
		if err := match(describe(partsOf(s.assessments(now))), c.want...); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func hourly(p catalog.Progress) session.Query {
	return session.Query{Entry: catalog.Entry{Kind: catalog.View, Name: "hourly", ID: "b"}, Progress: p}
}

func TestQueriesAreJudged(t *testing.T) {
	failed := func(code errcode.Code, message string) catalog.Progress {
		return catalog.Progress{State: catalog.Failed, LastError: message, ErrorCode: code}
	}
	for _, c := range []struct {
		progress catalog.Progress
		want     string
	}{
		{catalog.Progress{State: catalog.Running, Corrected: 5, LastError: "retried"}, "working"},
		{catalog.Progress{State: session.StateNoRunner}, "failed no SQL runner .*ottla.sql.enable=true.*"},
		{catalog.Progress{State: session.StateDropping}, "paused it is being dropped"},
		{catalog.Progress{State: catalog.Restoring}, "starting it is restoring its state"},
		{catalog.Progress{State: catalog.Rebalancing}, "failed it is still rebalancing .*"},
		{
			failed(errcode.Other, "GET https://sql:dummy@registry/: 401"),
			`failed it has failed: GET https://sql:\[hidden\].registry/: 401 .*`,
		},
		{
			failed(errcode.UnknownValue, "topic pay, row (id = 7): 1e999 is out of range"),
			"failed it has failed: an input has a row with an unknown value; [^17]*",
		},
		{
			failed(errcode.DuplicateKey, "duplicate key: 2 rows have the key (bigint 7), and"),
			"failed it has failed: several rows have the same key; [^7]*",
		},
		{
			failed("", "a row has an error, most recently: (bigint 7)"), // an old report has no code
			"failed it has failed: its last runner has reported an error; [^7]*",
		},
		{
			failed(errcode.FailingRow, "other words: 7"),
			"failed it has failed: a row has an error; [^7]*",
		},
		{
			catalog.Progress{State: catalog.Running, Late: 2},
			`degraded 2 rows came too late.*SELECT \* FROM "_ottla_sql-hourly-b-ottla-late".*`,
		},
		{
			catalog.Progress{State: catalog.Running, Late: 1, Drops: sql.Drops{{At: 1}}},
			`degraded 1 row came too late.*ALTER MATERIALIZED VIEW hourly ACCEPT LOSS.*`,
		},
		{
			catalog.Progress{State: catalog.Running, Drops: sql.Drops{sql.BrokenDrop(1, "the value 7")}},
			`degraded [^7]*skipped broken records[^7]*ALTER MATERIALIZED VIEW hourly ACCEPT LOSS[^7]*`,
		},
		{catalog.Progress{State: catalog.Running, DataLoss: "orders-0 was truncated"}, "degraded .*orders-0 was.*"},
		{catalog.Progress{State: catalog.Running, Overdue: "topic a"}, "degraded it keeps deleted rows .*topic a.*"},
	} {
		got := describe([]condition.Part{judgeQuery(hourly(c.progress)).Part})
		if err := match(got, "view hourly "+c.want); err != nil {
			t.Error(err)
		}
	}
}

func describeProblems(problems []finding.Finding) string {
	var lines []string
	for _, p := range problems {
		lines = append(lines, string(p.Level)+" "+p.What)
	}
	return strings.Join(lines, "\n")
}

func TestDoctorAddsWhatTheNodesHaveNotReported(t *testing.T) {
	const javaTrace = "java.Wrapper\n\tat A.b\nCaused by: no disk"
	recovered := store.Details{Failures: 2, LastError: "x"}
	status := connectstatus.Status{
		Name:      "out",
		Runtime:   connectstatus.Java,
		Connector: connectstatus.State{State: store.Unassigned},
		Tasks: []connectstatus.TaskStatus{
			{ID: 0, State: connectstatus.State{State: store.Failed, Trace: javaTrace}},
			{ID: 1, State: connectstatus.State{State: store.Running, Details: recovered}},
			{ID: 2, State: connectstatus.State{State: store.Running}},
		},
	}
	const (
		unassigned = "warn connector out: it is not assigned .*"
		failed     = `bad task out-0: it has failed \(runtime java\): no disk`
		restarted  = `warn task out-1: it has restarted after a failure \(2 in all\); the last error was: x`
	)
	part := func(kind condition.PartKind, name string, state condition.State) condition.Part {
		return condition.Part{Kind: kind, Name: name, State: state}
	}
	for _, c := range []struct {
		reported condition.Part
		want     []string
	}{
		{condition.Part{}, []string{unassigned, failed, restarted}},
		{part(condition.Task, "out-0", condition.Starting), []string{unassigned, failed, restarted}},
		{part(condition.Task, "out-0", condition.Failed), []string{unassigned, restarted}},
		{part(condition.Connector, "out@etl", condition.Failed), []string{failed, restarted}},
	} {
		problems := ConnectorProblems(status, nil, []condition.Entry{{Part: c.reported}}, time.Now())
		if err := match(describeProblems(problems), c.want...); err != nil {
			t.Errorf("with %v: %v", c.reported, err)
		}
	}

	problems := QueryProblems([]session.Query{
		hourly(catalog.Progress{State: catalog.Running}),
		hourly(catalog.Progress{State: catalog.Running, Late: 2}),
		hourly(catalog.Progress{State: session.StateNoRunner}),
	})
	err := match(describeProblems(problems), "warn view hourly: 2 rows .*", "bad view hourly: no SQL .*")
	if err != nil {
		t.Error(err)
	}
}

func TestOnlyCopiesOfAKnownSourceCountAsMirrored(t *testing.T) {
	exists := func(topic string) bool { return topic == "east.checkpoints.internal" }
	cases := map[string]bool{"east.connect-configs": true, "prod.connect-configs": false, "east": false}
	for name, want := range cases {
		if got := isMirrored(name, exists); got != want {
			t.Errorf("isMirrored(%s) = %v", name, got)
		}
	}
}

func TestOutdatedPlanIsOnlyAWarning(t *testing.T) {
	query := func(name string, version int) session.Query {
		plan := fmt.Appendf(nil, `{"version":%d,"steps":[{"kind":"scan","topic":"t"}]}`, version)
		return session.Query{Entry: catalog.Entry{Kind: catalog.View, Name: name, Plan: plan}}
	}
	found := OutdatedQueries([]session.Query{query("old", 1), query("current", 2), query("newer", 99)})
	if len(found) != 1 || found[0].Level != finding.Warn || !strings.Contains(found[0].What, "view old ") {
		t.Errorf("got %+v", found)
	}
}
