package matrix_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	ct "ottla.dev/ottla/internal/test/changetest"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/formats"
)

// prepare creates the topic of a client, and registers the schemas of its format.
func (r *recording) prepare() error {
	if f := r.writer.format; f.hasSchema {
		for part, schema := range map[string]string{"key": r.keySchema(), "value": r.valueSchema()} {
			_, err := r.request("POST", fmt.Sprintf("http://%s/subjects/%s-%s/versions", r.at.Registry, r.topic, part),
				"application/json", quote(settings{"schemaType": f.schemaType, "schema": schema}))
			if err != nil {
				return err
			}
		}
	}
	return r.createTopic(r.topic, "compact")
}

func (r *recording) keySchema() string   { return r.writer.format.schema("Key", r.table.Columns[:1]) }
func (r *recording) valueSchema() string { return r.writer.format.schema("Row", r.table.Columns) }

// jsonRecord returns the key and the value of a record in JSON.
func (r *recording) jsonRecord(id string, row ct.Row, spell speller) (key, value string) {
	key = `{"id":` + id + "}"
	if row == nil {
		return key, "null"
	}
	return key, spell.object(r.table.Columns, row)
}

func (f format) speller() speller {
	if f == avro {
		return spellAvro
	}
	return spellJSON
}

func writeProduce(r *recording) error {
	if err := r.prepare(); err != nil {
		return err
	}
	args := []string{"produce", r.topic, "--separator", "|", "--null", "null"}
	if r.writer.format.hasSchema {
		args = append(args, "--key-as", "registry", "--value-as", "registry")
	}
	return r.playRecords(func(id string, row ct.Row) error {
		key, value := r.jsonRecord(id, row, r.writer.format.speller())
		_, err := r.ottla(key+"|"+value+"\n", args...)
		return err
	})
}

func produceWriter(f format) *writer {
	return inFormats(writer{
		name: "produce", shape: keyed, limitations: f.limitations(schemaSteps...), write: writeProduce,
	}, f)[0]
}

func writeProduceCSV(r *recording) error {
	_, err := r.ottla(csvOf(r.table.Columns, r.rows()), "produce", r.topic, "--input", "csv")
	return err
}

func writeRESTProxy(r *recording) error {
	if err := r.prepare(); err != nil {
		return err
	}
	f := r.writer.format
	var schemas string
	if f.hasSchema {
		schemas = fmt.Sprintf(`"key_schema":%s,"value_schema":%s,`, quote(r.keySchema()), quote(r.valueSchema()))
	}
	return r.playRecords(func(id string, row ct.Row) error {
		key, value := r.jsonRecord(id, row, f.speller())
		_, err := r.request("POST", "http://"+r.at.REST+"/topics/"+r.topic,
			"application/vnd.kafka."+strings.ReplaceAll(f.name, "-", "")+".v2+json",
			fmt.Sprintf(`{%s"records":[{"key":%s,"value":%s}]}`, schemas, key, value))
		return err
	})
}

// goKey and goRow are the types of a stream application. A row has the JSON of each field's Go value.
type (
	goKey struct {
		ID int32 `json:"id"`
	}
	goRow = map[string]json.RawMessage
)

// spellGo writes the JSON of the Go types that package formats lists for a schema's types.
func spellGo(c ct.Column, text string) string {
	moment, _ := parseTime(text)
	switch c.Kind {
	case ct.Date, ct.Timestamp:
		return quote(moment.Format(time.RFC3339Nano))
	case ct.Time:
		return fmt.Sprint(moment.UnixNano())
	default:
		return spellJSON(c, text)
	}
}

func (b *bed) runApplication(name string, builder *streams.Builder) error {
	dir, err := b.directory(name + "-state")
	if err != nil {
		return err
	}
	return streams.Run(b.Context(), builder, streams.Config{
		ID: name, Client: []kgo.Opt{kgo.SeedBrokers(b.at.Broker)}, StateDir: dir, ToEnd: true,
		Logger: slog.New(slog.DiscardHandler),
	})
}

// writeApplication runs an application that writes the changes of a table with the format's serdes.
func writeApplication(r *recording) error {
	input := streams.NewTopic(r.name+"_in", streams.JSON[goKey](), streams.JSON[goRow]())
	output := streams.NewTopic(r.topic, input.Key, input.Value)
	spell := spellJSON
	if f := r.writer.format; f.hasSchema {
		registry := formats.NewRegistry("http://"+r.at.Registry, nil)
		output = streams.NewTopic(r.topic, formats.Latest[goKey](registry), formats.Latest[goRow](registry))
		if f == avro {
			spell = spellGo
		}
	}
	var records []*kgo.Record
	for i := range r.table.Changes {
		removed, written := r.effect(i)
		if removed != "" {
			key, _ := r.jsonRecord(removed, nil, spell)
			records = append(records, &kgo.Record{Topic: input.Name, Key: []byte(key)})
		}
		if written != nil {
			key, value := r.jsonRecord(written[ct.ID], written, spell)
			records = append(records, &kgo.Record{Topic: input.Name, Key: []byte(key), Value: []byte(value)})
		}
	}
	builder := streams.NewBuilder()
	streams.TableOf(builder, input).Stream().To(output)
	return inTurn(
		r.prepare,
		func() error { return r.createTopic(input.Name, "compact") },
		func() error { return r.client.ProduceSync(r.Context(), records...).FirstErr() },
		func() error { return r.runApplication(r.name, builder) },
	)
}

// inTurn runs steps until one fails.
func inTurn(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (b *bed) execSQL(statement string) error {
	_, err := b.ottla(statement, "sql")
	return err
}

// writeSQL changes a table of Ottla's SQL, and with isView records a materialized view of that table.
func writeSQL(isView bool) func(*recording) error {
	return func(r *recording) error {
		r.sqlTable = r.name
		statements := "CREATE TABLE " + r.name + postgresSQL.definition(r.table.Columns)
		if isView {
			r.sqlTable += "_view"
			statements += fmt.Sprintf("; CREATE MATERIALIZED VIEW %s AS SELECT * FROM %s", r.sqlTable, r.name)
		}
		r.topic = r.sqlTable
		err := inTurn(
			func() error { return r.execSQL(statements) },
			func() error { return r.play(0, func(i int) error { return r.execSQL(postgresSQL.statement(r, i)) }) },
		)
		if err != nil || !isView {
			return err
		}
		return r.findViewConverters()
	}
}

// findViewConverters asks the command that copies a view for its converters. With --print it opens no database.
func (r *recording) findViewConverters() error {
	out, err := r.ottla("", "connect", "capture", r.sqlTable, "--to", "postgres://user@"+r.at.Postgres+"/copy",
		"--print")
	if err != nil {
		return err
	}
	var connector struct{ Config settings }
	if err := json.Unmarshal(out, &connector); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	r.typed = connector.Config
	maps.DeleteFunc(r.typed, func(name, _ string) bool { return !strings.Contains(name, ".converter") })
	return nil
}

func clientWriters() (all []*writer) {
	exactlyOnce := append(slices.Clone(schemaSteps), ct.Replay)
	for _, f := range clientFormats {
		inGo := f.limitations(exactlyOnce...)
		lacks := inGo.Value
		inGo.Value = func(kind ct.Kind, text string, isNull bool) bool { // encoding/json has no NaN
			return isNotFinite(kind, text, isNull) || lacks != nil && lacks(kind, text, isNull)
		}
		all = slices.Concat(all, []*writer{produceWriter(f)},
			inFormats(writer{
				name: "rest-proxy", shape: keyed, limitations: f.limitations(schemaSteps...), write: writeRESTProxy,
			}, f),
			inFormats(writer{name: "application", shape: keyed, limitations: inGo, write: writeApplication}, f))
	}
	inSQL := ct.Limitations{Steps: exactlyOnce, Value: isNotFinite}
	return slices.Concat(all,
		inFormats(writer{name: "produce-csv", limitations: csvLimitations(nil), write: writeProduceCSV}, bareJSON),
		inFormats(writer{name: "sql-table", shape: keyed, limitations: inSQL, write: writeSQL(false)}, bareJSON),
		inFormats(writer{
			name: "view", plugins: []string{viewConverter}, shape: keyed, limitations: inSQL, write: writeSQL(true),
		}, bareJSON),
	)
}
