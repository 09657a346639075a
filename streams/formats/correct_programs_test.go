package formats

import (
	"encoding/json"
	"testing"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

// afterOnly is a program's own serde, which takes the row out of a change event.
type afterOnly struct{ streams.Serde[order] }

func (afterOnly) Decode(data []byte, row *order) error {
	return json.Unmarshal(data, &struct{ After *order }{row})
}

// readOnly is the serde of a key that a program never writes.
type readOnly struct{ streams.Serde[string] }

func (readOnly) Append([]byte, string) ([]byte, error) { panic("not implemented") }

func joinOf[K any](keys streams.Serde[K]) func(*streams.Builder) {
	return func(b *streams.Builder) {
		values := streams.JSON[order]()
		left := streams.TableOf(b, streams.NewTopic("l", keys, values))
		streams.JoinTables(left, streams.TableOf(b, streams.NewTopic("r", keys, values)), add)
	}
}

func tableOf(values streams.Serde[order]) func(*streams.Builder) {
	return func(b *streams.Builder) { streams.TableOf(b, streams.NewTopic("l", streams.String, values)) }
}

func TestTheChecksOfInputsPassCorrectPrograms(t *testing.T) {
	const microseconds = `[{"path":["value","total"],"text":"1970-01-01 00:00:00.001002"}]`
	for name, c := range map[string]struct {
		program func(*streams.Builder)
		records []orderRecord // of the topics l and r
	}{
		"a serde that unwraps events": {
			tableOf(afterOnly{streams.JSON[order]()}), []orderRecord{event("c", "a", 1, "x")},
		},
		"a timestamp in milliseconds": {
			tableOf(streams.JSON[order]()), []orderRecord{raw("a", `{"total":1}`, change.ExactHeader, microseconds)},
		},
		"a type with a part of the key": {
			joinOf(streams.JSON[struct{ ID int }]()),
			[]orderRecord{raw(`{"id":1,"region":"eu"}`, "{}"), raw(`{"id":1,"region":"us"}`, "{}")},
		},
		"a serde that cannot write": {
			joinOf[string](readOnly{streams.String}), []orderRecord{raw("a", "{}"), raw("a", "{}")},
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			c.program(b)
			d := streamstest.New(t, b)
			for i, r := range c.records {
				streamstest.WriteRecords(d, rawTopic([]string{"l", "r"}[i]), r)
			}
		})
	}
}
