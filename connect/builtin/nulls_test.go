package builtin

import (
	"maps"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/worker/spec"
)

type properties = map[string]string

// parseSpec returns the plugins of a connector. The connector's own properties are not complete.
func parseSpec(t *testing.T, class string, config, worker properties) *spec.Spec {
	plugins := Plugins()
	all := properties{}
	for _, role := range []string{"key", "value", "header"} {
		all[role+".converter"] = "JsonConverter"
	}
	maps.Copy(all, worker)
	for _, c := range plugins.Connectors {
		if c.Class == class {
			return spec.Parse(plugins, c, config, all)
		}
	}
	t.Fatalf("unknown class %s", class)
	return nil
}

func openPlugin[T any](t *testing.T, instance spec.Instance[T]) T {
	plugin, err := instance.Open(connecttest.Env(t, nil, nil))
	if err != nil {
		t.Fatal(err)
	}
	return plugin
}

// insertedRow returns the change event of a row whose column score is NULL although it has a default.
func insertedRow() *connect.Record {
	row := &connect.Schema{Type: connect.TypeStruct, Name: "p.t.Value", Optional: true, Fields: []connect.Field{
		{Name: "id", Schema: &connect.Schema{Type: connect.TypeInt32}},
		{Name: "score", Schema: &connect.Schema{Type: connect.TypeInt32, Optional: true, Default: int32(7)}},
	}}
	event := &connect.Schema{Type: connect.TypeStruct, Name: "p.t.Envelope", Fields: []connect.Field{
		{Name: "before", Schema: row},
		{Name: "after", Schema: row},
	}}
	value := connect.NewStruct(event).Set("after", connect.NewStruct(row).Set("id", int32(1)))
	return &connect.Record{Topic: "p.t", ValueSchema: event, Value: value}
}

// written returns the value that a source writes for insertedRow.
func written(t *testing.T, s *spec.Spec) []byte {
	r := insertedRow()
	for _, step := range s.Steps {
		if keep, err := openPlugin(t, step.Transform).Apply(r, nil); !keep || err != nil {
			t.Fatalf("transform %s drops the record: %v", step.Alias, err)
		}
	}
	data, err := openPlugin(t, s.Value).Encode(t.Context(), connect.Target{}, r.ValueSchema, r.Value)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

const postgresClass = "io.debezium.connector.postgresql.PostgresConnector"

func TestCaptureKeepsNullsThroughTransforms(t *testing.T) {
	config := properties{
		"transforms":             "unwrap,cast,insert,mask,rename,flatten,filter",
		"transforms.unwrap.type": "ExtractNewRecordState",
		"transforms.unwrap.delete.tombstone.handling.mode": "rewrite",
		"transforms.cast.type":                             "Cast$Value",
		"transforms.cast.spec":                             "score:int64",
		"transforms.insert.type":                           "InsertField$Value",
		"transforms.insert.topic.field":                    "topic",
		"transforms.mask.type":                             "MaskField$Value",
		"transforms.mask.fields":                           "id",
		"transforms.rename.type":                           "ReplaceField$Value",
		"transforms.rename.renames":                        "id:key",
		"transforms.flatten.type":                          "Flatten$Value",
		"transforms.filter.type":                           "io.confluent.connect.transforms.Filter$Value",
		"transforms.filter.filter.condition":               "$[?(@.score == 7)]",
		"transforms.filter.filter.type":                    "exclude",
		"transforms.filter.missing.or.null.behavior":       "include",
	}
	for _, class := range []string{
		postgresClass,
		"io.debezium.connector.mysql.MySqlConnector",
		"io.debezium.connector.mariadb.MariaDbConnector",
		"io.confluent.connect.jdbc.JdbcSourceConnector",
	} {
		got := string(written(t, parseSpec(t, class, config, nil)))
		if !strings.Contains(got, `"score":null`) || !strings.Contains(got, `"default":7`) {
			t.Errorf("%s writes %s, want null and a schema with the default", class, got)
		}
	}
}

func TestConfiguredReplacementOfNullsTakesPrecedence(t *testing.T) {
	replace := properties{"value.converter": "JsonConverter", "value.converter.replace.null.with.default": "true"}
	for name, s := range map[string]*spec.Spec{
		"in the connector":   parseSpec(t, postgresClass, replace, nil),
		"in the worker":      parseSpec(t, postgresClass, nil, replace),
		"for another source": parseSpec(t, "org.apache.kafka.connect.file.FileStreamSourceConnector", nil, nil),
	} {
		if got := string(written(t, s)); !strings.Contains(got, `"score":7`) {
			t.Errorf("%s: got %s, want the default", name, got)
		}
	}
}

func TestSinksReadNullsAndFillAbsentFields(t *testing.T) {
	data := string(written(t, parseSpec(t, postgresClass, nil, nil)))
	for _, c := range Plugins().Connectors {
		if c.Sink == nil {
			continue
		}
		converter := openPlugin(t, parseSpec(t, c.Class, nil, nil).Value)
		for text, want := range map[string]any{data: nil, strings.Replace(data, `,"score":null`, "", 1): int32(7)} {
			_, event, err := converter.Decode(t.Context(), connect.Target{}, []byte(text))
			if err != nil {
				t.Fatal(err)
			}
			if row := event.(*connect.Struct).Get("after").(*connect.Struct); row.Get("score") != want {
				t.Errorf("%s reads %s, want the score %v", c.Class, convert.ToString(row), want)
			}
		}
	}
}
