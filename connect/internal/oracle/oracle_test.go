package oracle

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/transform"
	"ottla.dev/ottla/internal/test/testbed"
)

var update = flag.Bool("update", false, "record Java's results in "+recorded)

// recorded has a line for each case: its checksum and Java's result.
const recorded = "testdata/java.txt"

type plugin struct {
	Class  string
	Config map[string]string
}

// use returns a plugin with properties of the form name=value.
func use(class string, properties ...string) *plugin {
	p := &plugin{class, map[string]string{}}
	for _, property := range properties {
		name, value, _ := strings.Cut(property, "=")
		p.Config[name] = value
	}
	return p
}

// example decodes a key and a value, applies a transform or a predicate if there is one, and
// encodes the result.
type example struct {
	From, Plugin, To *plugin
	Topic            string
	Key, Value       []byte
	Source           bool // the record has no partition, offset or timestamp

	differs string // our result, where it is documented to differ from Java's
}

func (e example) id() string {
	text, _ := json.Marshal(e)
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(text))
}

func examples() []example {
	return slices.Concat(jsonExamples(), textExamples(), transformExamples(), timeExamples(), debeziumExamples(),
		timezoneExamples())
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func create[T any](plugins []connect.Plugin[T], p *plugin) (instance T, err error) {
	class := plugins[slices.IndexFunc(plugins, func(c connect.Plugin[T]) bool { return c.Class == p.Class })]
	cfg, problems := class.Config.Parse(p.Config)
	if err := connect.Errors(problems); err != nil {
		return instance, err
	}
	return class.New(connect.Env{Config: cfg, Log: slog.New(slog.DiscardHandler)})
}

// run returns what Oracle.java writes for the example. It runs it twice, the second time with
// filled caches, and checks that the input stays unchanged.
func run(t *testing.T, all connect.Plugins, e example) (result string, err error) {
	from := must(create(all.Converters, e.From))
	to := must(create(all.Converters, e.To))
	show := func(schema *connect.Schema, value any) string {
		data, encodeErr := to.Encode(context.Background(), connect.Target{}, schema, value)
		err = cmp.Or(err, encodeErr)
		if data == nil {
			return "<nil>"
		}
		var text []byte
		for _, b := range data {
			if b >= ' ' && b < 127 {
				text = append(text, b)
			} else {
				text = fmt.Appendf(text, "%%%02x", b)
			}
		}
		return string(text)
	}
	r := connect.Record{Topic: e.Topic, Headers: []connect.Header{{Name: "h"}}}
	r.Headers[0].Schema, r.Headers[0].Value = convert.ParseText(`["note","id"]`)
	if r.ValueSchema, r.Value, err = from.Decode(context.Background(), connect.Target{}, e.Value); err != nil {
		return "", err
	}
	if e.Plugin == nil {
		result = show(r.ValueSchema, r.Value)
		return result, err
	}
	if r.KeySchema, r.Key, err = from.Decode(context.Background(), connect.Target{}, e.Key); err != nil {
		t.Fatal(err)
	}
	var origin *connect.Origin
	if !e.Source {
		r.Partition = 3
		r.HasPartition = true
		r.Timestamp = time.UnixMilli(1735600000123)
		origin = &connect.Origin{Offset: 42}
	}
	if strings.Contains(e.Plugin.Class, "predicates") {
		return fmt.Sprint(must(create(all.Predicates, e.Plugin)).Test(&r)), nil
	}
	instance, err := create(all.Transforms, e.Plugin)
	if err != nil {
		return "", err
	}
	input := describe(r, func(_ *connect.Schema, v any) string { return convert.ToString(v) })
	for i := range 2 {
		out := r
		if keep, err := instance.Apply(&out, origin); err != nil || !keep {
			return "dropped", err
		}
		text := describe(out, show)
		if i == 1 && text != result ||
			describe(r, func(_ *connect.Schema, v any) string { return convert.ToString(v) }) != input {
			t.Errorf("%v changed its input, or its second result differs: %s", e.Plugin, text)
		}
		result = text
	}
	return result, err
}

func describe(r connect.Record, show func(*connect.Schema, any) string) string {
	var (
		partition any = "null"
		timestamp any = "null"
	)
	if r.HasPartition {
		partition = r.Partition
	}
	if !r.Timestamp.IsZero() {
		timestamp = r.Timestamp.UnixMilli()
	}
	parts := []string{
		fmt.Sprintf("%s %v %v key=%s value=%s",
			r.Topic, partition, timestamp, show(r.KeySchema, r.Key), show(r.ValueSchema, r.Value)),
	}
	for _, h := range r.Headers {
		parts = append(parts, h.Name+"="+show(h.Schema, h.Value))
	}
	return strings.Join(parts, " ")
}

func lines(path string) []string {
	return strings.Split(strings.TrimSuffix(string(must(os.ReadFile(path))), "\n"), "\n")
}

func TestRecordedResultsAreJavas(t *testing.T) {
	testbed.Require(t)
	in := filepath.Join(t.TempDir(), "in")
	out := filepath.Join(t.TempDir(), "out")
	all := examples()
	if err := os.WriteFile(in, must(json.Marshal(all)), 0o644); err != nil {
		t.Fatal(err)
	}
	classPath := testbed.Jars(t, testbed.ConnectRuntime) + "/*:" +
		testbed.Jars(t, testbed.DebeziumPostgres, "org.slf4j") + "/*"
	testbed.Run(t, exec.Command(testbed.Program(t, "java"), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
		"-Duser.timezone=UTC", "-Duser.language=en", "-Duser.country=US", "-cp", classPath, "testdata/Oracle.java",
		in, out))
	results := lines(out)
	for i, e := range all {
		results[i] = e.id() + " " + results[i]
	}
	if *update {
		if err := os.WriteFile(recorded, []byte(strings.Join(results, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	known := lines(recorded)
	for i, result := range results {
		if i >= len(known) || known[i] != result {
			t.Errorf("line %d of %s is not Java's result: %s", i+1, recorded, result)
		}
	}
}

func TestResultsEqualJavas(t *testing.T) {
	java := map[string]string{}
	for _, line := range lines(recorded) {
		id, result, _ := strings.Cut(line, " ")
		java[id] = result
	}
	all := convert.Plugins().With(transform.Plugins()).With(debezium.Plugins())
	used := map[string]bool{}
	for _, e := range examples() {
		want, ok := java[e.id()]
		if !ok {
			t.Fatal("an example has no recorded result; run ./test full ./connect/internal/oracle -update")
		}
		if e.differs != "" && e.differs == want {
			t.Errorf("%v %.100q no longer differs from Java", e.Plugin, e.Value)
		}
		got, err := run(t, all, e)
		// Where Java changes a value without an error, the error names the property that gives Java's result.
		if err != nil && strings.Contains(err.Error(), badrecord.AcceptInexact) {
			e.Plugin = &plugin{e.Plugin.Class, maps.Clone(e.Plugin.Config)}
			e.Plugin.Config[badrecord.InexactProperty] = "accept"
			got, err = run(t, all, e)
		}
		if err != nil && strings.Contains(err.Error(), convert.UnknownFieldsProperty) {
			e.From = &plugin{e.From.Class, maps.Clone(e.From.Config)}
			e.From.Config[convert.UnknownFieldsProperty] = "ignore"
			got, err = run(t, all, e)
		}
		if err != nil {
			got = "error"
		} else if e.Plugin != nil {
			used[e.Plugin.Class] = true
		}
		if want = cmp.Or(e.differs, want); got != want {
			same := 0
			for same < min(len(got), len(want)) && got[same] == want[same] {
				same++
			}
			same = max(0, same-40)
			t.Errorf("%v, value …%q, error %v\n got: %.200s\nwant: %.200s",
				*cmp.Or(e.Plugin, e.To), e.Value[max(0, len(e.Value)-100):], err, got[same:], want[same:])
		}
	}
	for _, p := range all.Transforms {
		closedSource := strings.HasPrefix(p.Class, "io.confluent.")
		// Debezium's MongoDB connector is not on the class path that records the results.
		unrecorded := strings.HasPrefix(p.Class, "io.debezium.connector.mongodb.")
		if !used[p.Class] && !closedSource && !unrecorded {
			t.Errorf("no example of %s succeeds", p.Class)
		}
	}
}
