package pipeline_test

import (
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const queriesPerSeed = 10

// converters are those of the connector. The seeds take them in turn.
var converters = []struct {
	name, class string
	schemaless  bool
	declared    bool // the records do not tell a date from an integer
}{
	{name: "default"},
	{name: "Avro", class: "io.confluent.connect.avro.AvroConverter"},
	{
		name:       "JSON without schemas",
		class:      "org.apache.kafka.connect.json.JsonConverter",
		schemaless: true,
		declared:   true,
	},
	{name: "Protobuf", class: "io.confluent.connect.protobuf.ProtobufConverter"},
	{name: "JSON Schema", class: "io.confluent.connect.json.JsonSchemaConverter"},
}

// Each seed has a database whose tables are captured and changed at random, and ten queries. Each query, run once
// and as a view, must have PostgreSQL's answer, although the runner, the worker and the broker are killed on the way.
func TestSmokeChangeViewsMatchPostgres(t *testing.T) {
	testbed.Require(t)
	exe := testbed.Ottla(t)
	var compared, withRows atomic.Int64
	t.Cleanup(func() {
		t.Logf("compared %d queries, of which %d have rows", compared.Load(), withRows.Load())
		if withRows.Load() < compared.Load()*3/4 {
			t.Error("too few queries have rows")
		}
	})
	seeds := 2
	if suite.Full() {
		seeds = len(converters)
	}
	// The seeds of a group share the processes and their faults.
	for group := range slices.Chunk(seed.Each(seeds), len(converters)) {
		t.Run(fmt.Sprint("from seed ", group[0]), func(t *testing.T) {
			t.Parallel()
			p := startPlatform(t, exe)
			for _, s := range group {
				p.shops = append(p.shops, p.capture(s))
			}
			for _, s := range p.shops {
				s.createViews()
			}
			p.changeThroughFaults()
			for _, s := range p.shops {
				compared.Add(int64(len(s.queries)))
				withRows.Add(int64(s.compare()))
			}
		})
	}
}

// platform is a database server and the processes of Ottla.
type platform struct {
	*testing.T
	exe, registry, stateDir string
	postgres                *testbed.Postgres
	broker                  *testbed.Broker
	worker                  *testbed.Worker
	runner                  *process.Process
	shops                   []*capturedShop
}

func startPlatform(t *testing.T, exe string) *platform {
	registry := testbed.FreeAddr(t)
	p := &platform{T: t, exe: exe, registry: "http://" + registry, stateDir: t.TempDir()}
	p.postgres = testbed.StartPostgres(t, "timezone=UTC", "jit=off")
	p.broker = testbed.StartBroker(t, exe,
		"num.partitions=2", "group.min.session.timeout.ms=1000", "group.initial.rebalance.delay.ms=0",
		"ottla.registry.enable=true", "ottla.registry.listener="+registry)

	props := testbed.WorkerProperties(p.broker.Addr, "connect")
	props["ottla.restart.backoff.max.ms"] = "1000"
	props["session.timeout.ms"] = "4000"
	props["heartbeat.interval.ms"] = "500"
	props["scheduled.rebalance.max.delay.ms"] = "0"
	p.worker = testbed.StartWorker(t, exe, props)
	p.startRunner()
	return p
}

func (p *platform) command(args ...string) *exec.Cmd {
	cmd := exec.Command(p.exe, append([]string{"sql"}, args...)...)
	cmd.Env = append(os.Environ(), "OTTLA_BOOTSTRAP_SERVER="+p.broker.Addr, "OTTLA_REGISTRY_URL="+p.registry)
	return cmd
}

func (p *platform) startRunner() {
	p.runner = testbed.Start(p.T, p.command("serve", "--state-dir", p.stateDir, "--set", "session.timeout.ms=4000"))
}

// restartRunner returns when the runner has read the catalog. Until it has connected, it waits only for --timeout.
func (p *platform) restartRunner() {
	p.startRunner()
	wait.Until(p.T, "the runner's first query", func() bool {
		return strings.Contains(p.runner.Output(), "starting the query")
	})
}

// rows returns the rows of a statement in a form that compares with PostgreSQL's.
func (p *platform) rows(statement string) ([]string, error) {
	var warnings strings.Builder
	cmd := p.command("-o", "json", statement)
	cmd.Stderr = &warnings
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, &warnings)
	}
	return comparableRows(slices.Collect(strings.Lines(string(out))))
}

// changeThroughFaults kills each process while changes are on their way, and goes on while it is down.
func (p *platform) changeThroughFaults() {
	change := func() {
		for _, s := range p.shops {
			s.change()
		}
	}
	for _, s := range p.shops { // so that the faults strike views that have state
		if err := s.awaitView(0); err != nil {
			p.Errorf("%s, before the faults: %s\n%v", s, s.queries[0], err)
		}
	}
	for i, process := range []struct{ kill, start func() }{
		{p.runner.Kill, p.restartRunner},
		{p.broker.Kill, p.broker.Start},
		{p.worker.Kill, p.worker.Start},
	} {
		for _, s := range p.shops {
			s.exec(migrations[i])
			s.change()
			s.awaitCapture()
		}
		change()
		process.kill()
		change()
		process.start()
	}
	change()
}

// capturedShop is the database of a seed, with its connector and its queries.
type capturedShop struct {
	*platform
	seed    uint64
	name    string // of the database and the connector, and the prefix of its topics, tables and views
	random  *rand.Rand
	conn    *pgx.Conn
	queries []string
}

func (s *capturedShop) String() string {
	return fmt.Sprintf("seed %d (%s)", s.seed, converters[s.converter()].name)
}

func (s *capturedShop) converter() uint64 { return (s.seed - 1) % uint64(len(converters)) }

func (p *platform) capture(seed uint64) *capturedShop {
	s := &capturedShop{platform: p, seed: seed, name: fmt.Sprint("shop", seed), random: rand.New(rand.NewPCG(seed, 0))}
	p.postgres.Exec("postgres", "CREATE DATABASE "+s.name+" TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C.UTF-8'")
	var err error
	if s.conn, err = pgx.Connect(p.Context(), p.postgres.URL(s.name)); err != nil {
		p.Fatal(err)
	}
	p.Cleanup(func() { s.conn.Close(p.Context()) })

	s.exec("CREATE TABLE marks (n serial PRIMARY KEY)")
	for _, table := range sourceTables {
		s.exec("CREATE TABLE " + table.name + " " + table.definition())
		for _, column := range columnDefaults[table.name] {
			s.exec("ALTER TABLE " + table.name + " ALTER " + column)
		}
		for range 30 {
			s.exec(table.insert(s.random))
		}
	}

	config := map[string]string{
		"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "topic.prefix": s.name,
		"database.hostname": p.postgres.Host, "database.port": p.postgres.Port, "database.dbname": s.name,
		"database.user": testbed.PostgresUser, "database.password": testbed.Password, "slot.name": s.name,
	}
	converter := converters[s.converter()]
	for _, part := range []string{"key.converter", "value.converter"} {
		if converter.schemaless {
			config[part] = converter.class
			config[part+".schemas.enable"] = "false"
			config["decimal.handling.mode"] = "string"
		} else if converter.class != "" {
			config[part] = converter.class
			config[part+".schema.registry.url"] = p.registry
		}
	}
	p.worker.Put(s.name, config)
	return s
}

func (s *capturedShop) exec(statement string) {
	if _, err := s.conn.Exec(s.Context(), statement); err != nil {
		s.Fatalf("%s: %v", statement, err)
	}
}

func (s *capturedShop) change() {
	if s.random.IntN(20) == 0 {
		s.exec("TRUNCATE lines")
	}
	for range 20 {
		for _, table := range sourceTables {
			s.exec(table.change(s.random))
		}
	}
}

// awaitCapture waits until the connector has written a change that follows all others.
func (s *capturedShop) awaitCapture() {
	marks := s.name + ".public.marks"
	before := s.broker.AwaitOffsets(marks, 0)
	s.exec("INSERT INTO marks DEFAULT VALUES")
	s.broker.AwaitOffsets(marks, before+1)
}

var tableReference = regexp.MustCompile(`(FROM|JOIN) (customers|orders|lines)\b`)

// query returns a query with the names that the tables have in Ottla.
func (s *capturedShop) query(i int) string {
	return tableReference.ReplaceAllString(s.queries[i], "$1 "+s.name+"_$2")
}

func (s *capturedShop) view(i int) string { return fmt.Sprintf("%s_view%d", s.name, i) }

func (s *capturedShop) createViews() {
	var statements []string
	for _, table := range sourceTables {
		topic := s.name + ".public." + table.name
		s.broker.AwaitOffsets(topic, 1)
		columns := ""
		if converters[s.converter()].declared {
			columns = table.definition()
		}
		statements = append(statements, fmt.Sprintf("CREATE TABLE %s_%s %s WITH (topic = '%s', format = 'debezium')",
			s.name, table.name, columns, topic))
	}
	testbed.Run(s.T, s.command(strings.Join(statements, ";")))

	// Each further group of seeds moves on by one shape, so that every shape meets every converter.
	first := int(s.seed-1)*queriesPerSeed + int(s.seed-1)/len(converters)
	for n := range queriesPerSeed {
		i := len(s.queries)
		s.queries = append(s.queries, generateQuery(s.random, first+n))
		if _, err := s.rows(fmt.Sprintf("CREATE MATERIALIZED VIEW %s AS %s", s.view(i), s.query(i))); err != nil {
			s.Errorf("%s: %s\n%v", s, s.queries[i], err)
			s.queries = s.queries[:i]
		}
	}
}

// expected returns PostgreSQL's answer to a query.
func (s *capturedShop) expected(i int) []string {
	rows, _ := s.conn.Query(s.Context(), "SELECT to_json(result)::text FROM ("+s.queries[i]+") result")
	lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err == nil {
		lines, err = comparableRows(lines)
	}
	if err != nil {
		s.Fatalf("%s: PostgreSQL: %s\n%v", s, s.queries[i], err)
	}
	return lines
}

// check compares the rows of a statement with PostgreSQL's.
func (s *capturedShop) check(statement string, want []string) error {
	got, err := s.rows(statement)
	if err != nil || slices.Equal(got, want) {
		return err
	}
	i := 0
	for i < min(len(got), len(want)) && got[i] == want[i] {
		i++
	}
	return fmt.Errorf("%d rows, want %d; from row %d:\n got %.400s\nwant %.400s",
		len(got), len(want), i, got[i:min(i+2, len(got))], want[i:min(i+2, len(want))])
}

// await repeats check until the rows are equal. After a first failure of the test, it waits only briefly.
func (s *capturedShop) await(statement string, want []string) error {
	timeout := testbed.Timeout
	if s.Failed() {
		timeout = time.Second
	}
	return wait.Poll(s.Context(), timeout, func() error { return s.check(statement, want) })
}

func (s *capturedShop) awaitView(i int) error {
	return s.await("SELECT * FROM "+s.view(i), s.expected(i))
}

// compare checks all queries and views, and returns how many have rows.
func (s *capturedShop) compare() (withRows int) {
	s.awaitCapture()
	for i, text := range s.queries {
		want := s.expected(i)
		withRows += min(len(want), 1)
		if err := s.await(s.query(i), want); err != nil {
			s.Errorf("%s, run once: %s\n%v", s, text, err)
		} else if err := s.awaitView(i); err != nil {
			status, _ := s.rows("SHOW QUERIES")
			status = slices.DeleteFunc(status, func(row string) bool {
				return !strings.Contains(row, `"`+s.view(i)+`"`)
			})
			s.Errorf("%s, as a view: %s\n%v\n%s", s, text, err, status)
		}
	}
	return withRows
}

// comparableRows sorts JSON objects, and writes their numbers and times in one form. No digit is rounded.
func comparableRows(lines []string) (rows []string, _ error) {
	for _, line := range lines {
		decoder := json.NewDecoder(strings.NewReader(line))
		decoder.UseNumber()
		var row map[string]any
		if err := decoder.Decode(&row); err != nil {
			return nil, fmt.Errorf("%w: %s", err, line)
		}
		for name, v := range row {
			row[name] = comparableValue(v)
		}
		text, err := json.Marshal(row)
		if err != nil {
			return nil, err
		}
		rows = append(rows, string(text))
	}
	slices.Sort(rows)
	return rows, nil
}

func comparableValue(v any) any {
	switch v := v.(type) {
	case json.Number:
		if exact, ok := new(big.Rat).SetString(v.String()); ok {
			digits, _ := exact.FloatPrec()
			return json.Number(exact.FloatString(digits))
		}
	case string:
		for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", time.TimeOnly} {
			if at, err := time.Parse(layout, v); err == nil {
				return at.UTC().Format(time.RFC3339Nano)
			}
		}
	case []any:
		for i, element := range v {
			v[i] = comparableValue(element)
		}
	}
	return v
}
