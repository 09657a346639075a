package jdbc

import (
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// A pipeline is a cluster and a worker whose sinks write to one SQLite database.
type pipeline struct {
	*db
	bootstrap string
	worker    *workertest.Worker
}

func newPipeline(t *testing.T) pipeline {
	p := pipeline{db: sqliteServer().open(t, "to"), bootstrap: ottlatest.NewCluster(t).Bootstrap()[0]}
	config := testbed.WorkerProperties(p.bootstrap, "connect")
	config["ottla.connect.allowed.paths"] = filepath.Dir(t.TempDir())
	p.worker = workertest.Start(t, config, Plugins().With(debezium.Plugins()))
	return p
}

func (p pipeline) produce(records ...connect.Record) {
	json := connecttest.New(p, convert.JSON(), nil)
	for _, r := range records {
		testbed.Produce(p, p.bootstrap, &kgo.Record{
			Topic: r.Topic,
			Key:   must(json.Encode(p.Context(), connect.Target{Role: connect.RoleKey}, r.KeySchema, r.Key)),
			Value: must(json.Encode(p.Context(), connect.Target{}, r.ValueSchema, r.Value)),
		})
	}
}

func (p pipeline) start(name string, connector int, all ...props) {
	config := props{"connector.class": Plugins().Connectors[connector].Class, "connection.url": p.url, "topics": "t"}
	for _, more := range all {
		maps.Copy(config, more)
	}
	p.worker.Put(name, config)
}

func (p pipeline) await(query, want string) {
	p.Helper()
	wait.For(p, query, func() error {
		if got, err := p.rows(query); got != want {
			return fmt.Errorf("got %q (%w), want %q", got, err, want)
		}
		return nil
	})
}

func (p pipeline) awaitStatus(name, text string) {
	p.Helper()
	wait.For(p, "the status has "+text, func() error {
		var status any
		err := p.worker.Try(http.MethodGet, "/connectors/"+name+"/status", nil, &status)
		if !strings.Contains(fmt.Sprint(status), text) {
			return fmt.Errorf("got %v (%w)", status, err)
		}
		return nil
	})
}

// The later transforms choose the table of a truncate event, although one of them fails on it.
func TestATruncationPassesExtractNewRecordState(t *testing.T) {
	p := newPipeline(t)
	people := people("t")
	truncation := people.event("t", nil, nil)
	truncation.KeySchema = nil
	truncation.Key = nil
	truncation.Value.(*connect.Struct).Set("after", nil)
	p.produce(people.event("c", 1, "a"), truncation, people.event("c", 2, "b"))
	truncates := props{"truncate.enabled": "true"}
	oneTable := props{"transforms.unwrap.ottla.drop.truncations": "false"} // the topic is not named after its table
	start := func(name string, connector int, all ...props) {
		p.start(name, connector, append(all, props{
			"transforms":                   "unwrap,key,route",
			"transforms.unwrap.type":       "ExtractNewRecordState",
			"transforms.key.type":          "ValueToKey",
			"transforms.key.fields":        "id",
			"transforms.route.type":        "RegexRouter",
			"transforms.route.regex":       ".*",
			"transforms.route.replacement": name,
		})...)
	}
	start("confluent", confluentSink, upserts(), truncates, oneTable)
	start("debezium", debeziumSink, replica(), truncates, oneTable)
	start("undecided", confluentSink, upserts(), oneTable)
	start("merged", debeziumSink, replica(), truncates)
	start("kept", debeziumSink, replica(), truncates, props{"transforms.unwrap.ottla.drop.truncations": "true"})
	start("history", confluentSink, props{"auto.create": "true"})
	for table, want := range map[string]string{"confluent": "2", "debezium": "2", "kept": "1 2", "history": "1 2"} {
		p.await("SELECT id FROM "+table+" ORDER BY id", want)
	}
	p.awaitStatus("undecided", "truncate.enabled=true")
	p.awaitStatus("merged", "may also have the rows of other tables")
}

// The lineage of the group's offset survives a restart, and not a reset.
func TestInsertsAreRepeatedOnlyAfterAReset(t *testing.T) {
	p := newPipeline(t)
	people := people("t")
	p.produce(people.row(1, "a"), people.row(2, "b"))
	p.start("out", confluentSink, props{"auto.create": "true"})
	const ids = "SELECT id FROM t ORDER BY id"
	p.await(ids, "1 2")

	// The stored offset is ahead of the group's, as after a crash.
	p.worker.Do(http.MethodPut, "/connectors/out/stop", nil, nil)
	p.awaitStatus("out", "tasks:[]")
	p.exec(`UPDATE ottla_sink_state SET content = replace(content, '"next":2', '"next":3')`)
	p.produce(people.row(3, "written"), people.row(4, "d"))
	p.worker.Do(http.MethodPut, "/connectors/out/resume", nil, nil)
	p.await(ids, "1 2 4")

	p.worker.Do(http.MethodPut, "/connectors/out/stop", nil, nil)
	wait.For(t, "the reset", func() error {
		return p.worker.Try(http.MethodDelete, "/connectors/out/offsets", nil, nil)
	})
	p.worker.Do(http.MethodPut, "/connectors/out/resume", nil, nil)
	p.await(ids, "1 1 2 2 3 4 4")
}
