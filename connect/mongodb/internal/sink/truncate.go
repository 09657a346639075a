package sink

import (
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// maxPendingDeletes limits the memory of a truncation.
const maxPendingDeletes = 1000

// truncate applies an event that has emptied the source of a collection.
func (s *sink) truncate(ctx context.Context, t *topic, n reader.Namespace, event *record) error {
	isUnordered, err := badrecord.IsUnordered(ctx, s.task, event.SinkRecord)
	if err != nil {
		return err
	}
	mode := t.cfg.String(reader.DropProperty)
	obstacle := reader.DropProperty + " is " + mode
	switch {
	// Only the user knows whether applications or other connectors write to the collection too.
	case mode == reader.DropTruncate && !isUnordered && !event.renames:
		if _, err := s.collection(n).DeleteMany(ctx, bson.D{}); err != nil {
			return fmt.Errorf("cannot empty %s: %w", n, err)
		}
		obstacle = ""
	case mode == reader.DropTruncate, mode == reader.DropDelete:
		rows := &remover{sink: s, source: event.source}
		if obstacle, err = s.truncations.Apply(ctx, event.SinkRecord, rows); err != nil {
			return err
		}
	}
	if obstacle != "" {
		if mode == reader.DropDelete && !isUnordered && !event.renames {
			obstacle += fmt.Sprintf(" (%s=%s deletes all documents)", reader.DropProperty, reader.DropTruncate)
		}
		return s.reject(ctx, t, event.SinkRecord,
			fmt.Errorf("got a truncate event or a drop, but %s, so %w", obstacle, errSourceRemoved))
	}
	s.losses.Truncate(event.SinkRecord)
	return nil
}

// remover implements badrecord.Remover.
type remover struct {
	*sink
	source    reader.Namespace // the collection that a change stream reports as emptied
	namespace reader.Namespace // of the pending deletes
	pending   []mongo.WriteModel
}

func (m *remover) Remove(ctx context.Context, earlier *connect.SinkRecord) (obstacle string, _ error) {
	t, err := m.topic(earlier.Topic)
	if err != nil {
		return "", err
	}
	r := m.newRecord(earlier)
	n, writes, err := t.locate(r)
	switch {
	case err != nil || r.truncates: // it has written nothing
		return "", nil
	case r.hasOwnID:
		return "the rows have no keys", nil
	case len(writes) > 0 && r.source != m.source:
		return "the topic also has the documents of another collection", nil
	}
	if n != m.namespace || len(m.pending) >= maxPendingDeletes {
		if err := m.Flush(ctx); err != nil {
			return "", err
		}
		m.namespace = n
	}
	for _, w := range writes {
		if w.operation == insertOne {
			w.match = bsondoc.Of("_id", bsondoc.Get(w.document, "_id"))
		}
		// An invalid filter has not written anything either.
		if model, err := (write{operation: deleteOne, match: w.match}).model(); err == nil && w.operation != deleteOne {
			m.pending = append(m.pending, model)
		}
	}
	return "", nil
}

func (m *remover) Flush(ctx context.Context) error {
	if len(m.pending) == 0 {
		return nil
	}
	_, err := m.collection(m.namespace).BulkWrite(ctx, m.pending, options.BulkWrite().SetOrdered(false))
	m.pending = nil
	if err != nil {
		return fmt.Errorf("cannot delete from %s: %w", m.namespace, err)
	}
	return nil
}
