package formats

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/ottlatest"
	"ottla.dev/ottla/ottlatest/registrytest"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

// All programs here have the keys string and the values order, because each further type takes long to compile.

type orderRecord = streams.Record[string, order]

func add(sum, o order) order { return order{sum.Total + o.Total, sum.Currency} }

func avroTopic(r *Registry, name, keySchema string) streams.Topic[string, order] {
	return streams.NewTopic(name, Avro[string](r, keySchema), Avro[order](r, orderV2))
}

// verbatim writes the currency of an order as the whole value.
type verbatim struct{}

func (verbatim) Append(dst []byte, o order) ([]byte, error) { return append(dst, o.Currency...), nil }
func (verbatim) Decode([]byte, *order) error                { return nil }

func TestNewSchemaVersionsDoNotSplitTheState(t *testing.T) {
	r := newTestRegistry(t)
	oldValue := append(register(t, r, "orders-value", "AVRO", orderV1), 2) // a total of 1
	register(t, r, "orders-key", "AVRO", keyV1)
	register(t, r, "orders-key", "AVRO", keyV2)
	orders := avroTopic(r, "orders", keyV2)
	sums := streams.Topic[string, order]{Name: "sums", Key: orders.Key, Value: orders.Value}
	b := streams.NewBuilder()
	table := streams.From(b, orders).GroupByKey().Reduce("sums", add)
	table.Stream().To(sums)

	d := streamstest.New(t, b, streamstest.Partitions(7))
	want := map[string]order{}
	for _, key := range strings.Fields("a b c d") {
		old := streams.NewTopic("orders", Avro[string](r, keyV1), streams.Serde[order](verbatim{}))
		streamstest.Write(d, old, key, order{Currency: string(oldValue)})
		d.Restart()
		streamstest.Write(d, orders, key, order{10, "USD"})
		want[key] = order{11, "EUR"} // the default of the field that the old record lacks
		if got, _, err := table.Get(d.State(), key); got != want[key] || err != nil {
			t.Errorf("the store has %v for %s, %v", got, key, err)
		}
	}
	if got := streamstest.ReadTable(d, sums); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	checkSubjects(t, r, "orders-key", "orders-value", "sums-key", "sums-value")
}

func TestStateUnderKeysOfAutoGetsAWarning(t *testing.T) {
	r := newTestRegistry(t)
	warns := func(keys streams.Serde[string], program func(streams.Stream[string, order])) bool {
		b := streams.NewBuilder()
		program(streams.From(b, streams.NewTopic("orders", keys, Auto[order](r, "orders-value"))))
		var log strings.Builder
		must(streams.New(b, streams.Config{ID: "app", Logger: slog.New(slog.NewTextHandler(&log, nil))}))
		return strings.Contains(log.String(), "formats.Latest")
	}
	sum := func(s streams.Stream[string, order]) { s.Repartition("again", 0).GroupByKey().Reduce("sums", add) }
	got := []bool{
		warns(Auto[string](r, "orders-key"), sum),
		warns(Auto[string](r, "orders-key"), func(streams.Stream[string, order]) {}),
		warns(Auto[string](nil, "orders-key"), sum),
		warns(Latest[string](r), sum),
	}
	if want := []bool{true, false, false, false}; !slices.Equal(got, want) {
		t.Errorf("warnings: got %v, want %v", got, want)
	}
}

func TestJoinsOfTopicsWithDifferentKeySchemas(t *testing.T) {
	r := newTestRegistry(t)
	orders := avroTopic(r, "orders", keyV1)
	fees := avroTopic(r, "fees", keyV2)
	taxes := avroTopic(r, "taxes", keyV2)
	out := streams.NewTopic("out", streams.String, streams.JSON[order]())
	b := streams.NewBuilder()
	withFees := streams.JoinTable(streams.From(b, orders).Repartition("by-key", 0), streams.TableOf(b, fees), add)
	streams.JoinGlobal(withFees, streams.GlobalTableOf(b, taxes), func(k string, _ order) string { return k },
		add).To(out)

	d := streamstest.New(t, b, streamstest.Partitions(7))
	want := map[string]order{}
	for _, key := range strings.Fields("a b c d") {
		streamstest.Write(d, taxes, key, order{Total: 100})
		streamstest.Write(d, fees, key, order{Total: 10})
		streamstest.Write(d, orders, key, order{Total: 1})
		want[key] = order{Total: 111}
	}
	if got := streamstest.ReadTable(d, out); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestTablesStopAtASecondKeySchema(t *testing.T) {
	for _, versions := range [][]string{{keyV1, keyV2}, {keyV2, keyV1}} {
		r := newTestRegistry(t)
		register(t, r, "t-key", "AVRO", versions[0])
		b := streams.NewBuilder()
		b.OnError(streams.Skip())
		streams.TableOf(b, avroTopic(r, "t", keyV1))
		d := streamstest.New(t, b)
		streamstest.Write(d, avroTopic(r, "t", versions[0]), "k", order{})
		register(t, r, "t-key", "AVRO", versions[1])
		err := streamstest.TryWrite(d, avroTopic(r, "t", versions[1]), orderRecord{Key: "k"})
		if !errors.Is(err, errMixedKeys) {
			t.Errorf("with a new version: got %v", err)
		}

		b = streams.NewBuilder()
		streams.TableOf(b, avroTopic(r, "t", keyV1))
		err = streamstest.TryWrite(streamstest.New(t, b), avroTopic(r, "t", versions[0]), orderRecord{Key: "k"})
		if !errors.Is(err, errMixedKeys) {
			t.Errorf("with an old version: got %v", err)
		}
	}
}

func TestMistakesInAProgram(t *testing.T) {
	r := NewRegistry("http://127.0.0.1:1", nil) // it gets no request
	b := streams.NewBuilder()
	streams.From(b, avroTopic(r, "a", keyV1)).MarkPartitioned()
	streams.From(b, avroTopic(r, "b", "{"))
	streams.From(b, avroTopic(nil, "c", keyV1))
	store := streams.NewStore("s", Avro[string](r, keyV1), Avro[order](r, orderV2))
	open := func(*streams.Context[string, order]) func(orderRecord) error { return nil }
	streams.Process(streams.From(b, avroTopic(r, "d", keyV1)), "p", open, store)
	_, err := b.Describe()
	for _, want := range []string{
		`MarkPartitioned: the keys of topic "a"`, `Process: the keys of topic "d"`,
		`"b": invalid schema`, `"c": the schema registry`,
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestThePolicySkipsOnlyDataThatDoesNotFit(t *testing.T) {
	r := newTestRegistry(t)
	register(t, r, "text-value", "AVRO", `"string"`)
	in := streams.NewTopic("in", streams.String, streams.JSON[order]())
	copyTo := func(topic string) *streamstest.Driver {
		b := streams.NewBuilder()
		b.OnError(streams.Skip())
		streams.From(b, in).To(avroTopic(r, topic, keyV1))
		return streamstest.New(t, b)
	}
	d := copyTo("out")
	streamstest.Write(d, in, "k", order{Total: 1 << 40})
	if d.Bad() != 1 {
		t.Errorf("%d records were skipped, want 1", d.Bad())
	}
	if err := streamstest.TryWrite(copyTo("text"), in, orderRecord{Key: "k"}); err == nil {
		t.Error("a record was skipped because of an incompatible schema")
	}
}

func TestOutputPassesSchemaValidation(t *testing.T) {
	c := registrytest.NewCluster(t,
		ottlatest.Property("offsets.topic.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.num.partitions", "1"),
		ottlatest.Property("group.initial.rebalance.delay.ms", "0"))
	r := NewRegistry(c.RegistryURL(), nil)
	brokers := kgo.SeedBrokers(c.Bootstrap()...)
	client := must(kgo.NewClient(brokers, kgo.ConsumeTopics("out"), kgo.FetchIsolationLevel(kgo.ReadCommitted())))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	validation := map[string]*string{
		"confluent.key.schema.validation": new("true"), "confluent.value.schema.validation": new("true"),
	}
	must(kadm.NewClient(client).CreateTopic(ctx, 1, 1, nil, "in"))
	must(kadm.NewClient(client).CreateTopic(ctx, 1, 1, validation, "out"))
	// The header must not reach the output, whose subject lacks this schema.
	header := kgo.RecordHeader{Key: "__value_schema_id", Value: register(t, r, "in-value", "AVRO", orderV1)}
	input := &kgo.Record{Topic: "in", Key: []byte("k"), Value: []byte{14}, Headers: []kgo.RecordHeader{header}}
	must(client.ProduceSync(ctx, input).First())

	b := streams.NewBuilder()
	streams.From(b, streams.NewTopic("in", streams.String, Auto[order](r, "in-value"))).To(avroTopic(r, "out", keyV1))
	cfg := streams.Config{ID: "app", Client: []kgo.Opt{brokers}, StateDir: t.TempDir(), ToEnd: true}
	cfg.Logger = slog.New(slog.DiscardHandler)
	if err := streams.Run(ctx, b, cfg); err != nil {
		t.Fatal(err)
	}

	var got []string
	consumer := decode.New(r.codecs, "out") // the decoder of `ottla consume`
	for _, record := range client.PollRecords(ctx, 1).Records() {
		got = append(got, string(must(consumer.Native(record, decode.KeyPart))),
			string(must(consumer.Native(record, decode.ValuePart))))
	}
	if want := []string{`"k"`, `{"total":7,"currency":""}`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	plain := &kgo.Record{Topic: "out", Value: []byte("{}")}
	if err := client.ProduceSync(ctx, plain).FirstErr(); !errors.Is(err, kerr.InvalidRecord) {
		t.Errorf("the topic does not validate: got %v", err)
	}
}
