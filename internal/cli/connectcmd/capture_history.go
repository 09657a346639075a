package connectcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/worker"
)

// A new sink may read a topic from its beginning if each record is a row that the table still has, in its current
// form. That is so after a first copy and any number of inserts, and spares the database a second reading. This file
// looks for a record that is anything else.

// errHistory ends the scan of a topic at a record that a new sink must not write.
var errHistory = errors.New("the topic has history")

// hasHistory reports whether a topic has other records than the current rows of its table, or has lost any.
func (c *captureCommand) hasHistory(ctx context.Context, t worker.CapturedTable, bounds topicBounds) (bool, error) {
	topic := fetch.NewTopic(fetch.Via(c.kafka), t.Topic)
	check := rowCheck{table: t}
	scan := func(partition int, from int64) error {
		offsets := fetch.Range{From: fetch.At(from), To: bounds.ends[partition]}
		return fetch.ScanRange(ctx, topic, int32(partition), offsets, fetch.Config{Timeout: c.connection.Timeout()},
			func(r *kgo.Record) error {
				if !r.Attrs.IsControl() && !check.isCurrentRow(r) {
					return errHistory
				}
				return nil
			})
	}
	if bounds.expired {
		return true, nil
	}
	// The latest records usually decide for a table that changes, so they come first.
	const latest = 1000
	for partition, end := range bounds.ends {
		err := scan(partition, max(0, end-latest))
		if err == nil && end > latest {
			err = scan(partition, 0)
		}
		if errors.Is(err, errHistory) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

// A rowCheck recognizes the records that add a row to a table as it is defined now. It knows only JSON with schemas,
// which the command chooses. A record in another format counts as history, which at worst reads its table again.
type rowCheck struct {
	table worker.CapturedTable
	// prefix is the start of the last value whose schemas were current, up to its payload.
	prefix []byte
}

// A jsonSchema has the members of JsonConverter's schema that define a column. It lacks the default, which changes
// no row.
type jsonSchema struct {
	Field, Type, Name string
	Optional          bool
	Parameters        map[string]string
	Items             *jsonSchema
	Fields            []jsonSchema
}

func (c *rowCheck) isCurrentRow(r *kgo.Record) bool {
	// A repair replaces rows that have changed without an event.
	if slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == change.RepairHeader }) {
		return false
	}
	if c.prefix == nil || !bytes.HasPrefix(r.Value, c.prefix) {
		const payload = `},"payload":`
		i := bytes.Index(r.Value, []byte(payload))
		if i < 0 || !c.hasCurrentSchemas(r) {
			return false
		}
		c.prefix = slices.Clone(r.Value[:i+len(payload)])
	}
	var event struct {
		Op     change.Code
		Source struct{ Table, Collection string }
	}
	err := json.Unmarshal(bytes.TrimSuffix(r.Value[len(c.prefix):], []byte("}")), &event)
	// The name of the source's table chooses the target's, so a record from before a rename is history too.
	hasName := event.Source.Table+event.Source.Collection == c.table.Table
	return err == nil && hasName && (event.Op == change.Snapshotted || event.Op == change.Created)
}

func (c *rowCheck) hasCurrentSchemas(r *kgo.Record) bool {
	if c.table.Row == nil { // a collection has no columns
		return true
	}
	var key, value struct{ Schema jsonSchema }
	var wantKey, wantRow jsonSchema
	err := errors.Join(json.Unmarshal(r.Key, &key), json.Unmarshal(r.Value, &value),
		json.Unmarshal(c.table.Key, &wantKey), json.Unmarshal(c.table.Row, &wantRow))
	isCurrent := func(f jsonSchema) bool { return f.Field == "after" && reflect.DeepEqual(f.Fields, wantRow.Fields) }
	return err == nil && reflect.DeepEqual(key.Schema.Fields, wantKey.Fields) &&
		slices.ContainsFunc(value.Schema.Fields, isCurrent)
}
