package streams_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

// runToEnd processes the records that the inputs have.
func (c cluster) runToEnd(b builder, id string) (streams.Status, error) {
	cfg := c.config()
	cfg.ID = id
	cfg.ToEnd = true
	app, err := streams.New(b, cfg)
	must(c, err)
	err = app.Run(c.Context())
	return app.Status(), err
}

func TestRejectedResultsReachThePolicy(t *testing.T) {
	c := newCluster(t)
	c.create("l", 1, nil)
	c.create("o", 1, map[string]*string{"cleanup.policy": new("compact"), "max.message.bytes": new("2000")})
	c.create("dead", 1, map[string]*string{"max.message.bytes": new("2000")})
	large := strings.Repeat("x", 3000)
	c.produce("l", at(1), "a=1 b=future c=2 d=keyless e="+large+" f=3 g=future")
	program := func(policy streams.ErrorPolicy) builder {
		b := streams.NewBuilder()
		b.OnError(policy)
		streams.Transform(left(b), func(r record, emit func(record)) error {
			r.NullKey = r.Value == "keyless"
			if r.Value == "future" {
				r.Time = time.Now().AddDate(1, 0, 0) // so the result differs in each attempt
			}
			emit(r)
			return nil
		}).To(text("o"))
		return b
	}

	_, err := c.runToEnd(program(streams.Stop()), "stop")
	if failure, ok := errors.AsType[*streams.RecordError](err); !ok || failure.Topic != "l" || failure.Offset != 1 {
		t.Errorf("without a policy, Run returns %v", err)
	}
	status, err := c.runToEnd(program(streams.DeadLetters("dead")), "letters")
	must(t, err)
	equal(t, "bad records and aborts", []int64{status.Bad, status.Aborts}, []int64{4, 0})
	equal(t, "results", c.consume("o", 3), []string{"a=1", "c=2", "f=3"})
	equal(t, "dead letters", c.consume("dead", 4), []string{"b=future", "d=keyless", "g=future", "l/0/4="})
}

func TestARecordThatOverflowsTheChangelogIsSkipped(t *testing.T) {
	c := newCluster(t, "o", "dead")
	c.create("l", 1, nil)
	c.produce("l", at(1), numbered(11, 11)+" k1=huge "+numbered(4, 4))
	b := streams.NewBuilder()
	b.OnError(streams.DeadLetters("dead"))
	lists := left(b).GroupByKey().Reduce("lists", func(list, value string) string {
		if value == "huge" {
			return strings.Repeat(value, 1<<19)
		}
		return list + value
	})
	streams.MapValues(lists.Stream(), func(list string) string { return strconv.Itoa(len(list)) }).To(text("o"))
	status, err := c.runToEnd(b, "app")
	must(t, err)
	equal(t, "bad records", status.Bad, 1)
	equal(t, "dead letters", c.consume("dead", 1), []string{"k1=huge"})
	if results := c.consume("o", 15); len(results) != 15 || !slices.Contains(results, "k1=2") {
		t.Errorf("the results are %v", results)
	}
}

func TestARecordWhoseAggregateCannotBeEncodedIsFound(t *testing.T) {
	program := func(policy streams.ErrorPolicy, final bool) builder {
		b := streams.NewBuilder()
		b.OnError(policy)
		in := streams.From(b, streams.NewTopic[string, string]("l", streams.String, finite{streams.String}))
		if final {
			windows := in.GroupByKey().Window(streams.Tumbling(size, 0)).Count("windows").Final()
			in = streams.Map(streams.WindowedStream(windows), func(streams.Windowed[string], int64) (string, string) {
				return "", "NaN"
			})
			in = streams.From(b, streams.NewTopic[string, string]("r", streams.String, finite{streams.String})).
				Merge(in).MarkPartitioned()
		}
		in.GroupByKey().Reduce("sums", func(sum, value string) string { return sum + value }).Stream().To(text("o"))
		return b
	}
	records := slices.Repeat([]record{{Value: "1"}}, 9)
	records[6].Value = "NaN"
	d := streamstest.New(t, program(streams.Skip(), false))
	streamstest.WriteRecords(d, text("l"), records...)
	equal(t, "bad records", d.Bad(), 1)
	equal(t, "sums", streamstest.ReadTable(d, text("o")), map[string]string{"": "11111111"})

	d = streamstest.New(t, program(streams.Stop(), false))
	mentions(t, streamstest.TryWrite(d, text("l"), records...), "topic l, partition 0, offset 6", "not finite")

	// The record that closes a window is not to blame for the window's result.
	d = streamstest.New(t, program(streams.Skip(), true))
	mentions(t, streamstest.TryWrite(d, text("l"), record{Time: at(1)}, record{Time: at(100)}), "not finite")
}

// finite is a serde that cannot encode NaN, like JSON.
type finite struct{ streams.Serde[string] }

func (finite) Append(dst []byte, v string) ([]byte, error) {
	if strings.Contains(v, fmt.Sprint(math.NaN())) {
		return nil, errors.New("not finite")
	}
	return append(dst, v...), nil
}

func TestAProgramDecidesForEachFailure(t *testing.T) {
	b := streams.NewBuilder()
	b.OnError(
		streams.Decide(func(failure *streams.RecordError, input streams.Record[[]byte, []byte]) streams.ErrorPolicy {
			switch string(input.Key) {
			case "skip":
				return streams.Skip()
			case "stop":
				return streams.Stop()
			}
			return streams.DeadLetters(failure.Topic + string(input.Key))
		}))
	streams.TryMapValues(left(b), func(string) (string, error) { return "", errors.New("invalid") })
	d := streamstest.New(t, b)
	streamstest.WriteRecords(d, text("l"), record{Key: "skip"}, record{Key: "-dead", Value: "v"})
	equal(t, "dead letters", values(streamstest.Read(d, text("l-dead"))), []string{"v"})
	equal(t, "bad records", d.Bad(), 2)
	mentions(t, streamstest.TryWrite(d, text("l"), record{Key: "stop"}), "offset 2", "invalid")
	mentions(t, streamstest.TryWrite(streamstest.New(t, b), text("l"), record{}), "also an input")
}

func TestRecordsChooseTheirTopics(t *testing.T) {
	c := newCluster(t, "l", "red", "blue", "dead")
	c.produce("l", at(1), "a=red b=blue c=green d=red e=app-counts-changelog f=__consumer_offsets g=../x")
	b := streams.NewBuilder()
	b.OnError(streams.DeadLetters("dead"))
	left(b).GroupByKey().Count("counts")
	streams.ToTopics(left(b), streams.String, streams.String, func(r record) string { return r.Value })
	cfg := c.config()
	cfg.Client = append(cfg.Client, kgo.AllowAutoTopicCreation())
	c.start(b, cfg)
	equal(t, "red", c.consume("red", 2), []string{"a=red", "d=red"})
	equal(t, "blue", c.consume("blue", 1), []string{"b=blue"})
	equal(t, "dead letters", c.consume("dead", 4),
		[]string{"c=green", "e=app-counts-changelog", "f=__consumer_offsets", "g=../x"})

	_, err := kadm.NewClient(c.client).DeleteTopic(t.Context(), "red")
	must(t, err)
	c.produce("l", at(1), "h=red h=blue")
	equal(t, "blue after the deletion of red", c.consume("blue", 2), []string{"b=blue", "h=blue"})
	equal(t, "the last dead letter", c.consume("dead", 5)[4], "h=red")
}

func TestLaterResultsOfAKeyDoNotInheritATimeFromNextYear(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	b := streams.NewBuilder()
	left(b).GroupByKey().Reduce("all", concat).Stream().To(text("o"))
	d := streamstest.New(t, b, streamstest.StartAt(now))
	streamstest.WriteRecords(d, text("l"), record{Time: now.AddDate(1, 0, 0)}, record{Time: now})
	equal(t, "the time of the second result", streamstest.Read(d, text("o"))[1].Time, now)
}
