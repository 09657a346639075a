package sink

import (
	"context"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// Change capture writes a copy of a truncate event to each partition of its topic, and the tasks reach the copies at
// different times. When the first copy arrives, no task has written a later row, so that copy empties the table, and
// stores the event's time in stateTable. The other partitions may then still write earlier rows. Their copies read the
// partition's earlier records again, and delete only the keys of these records.

// TakesTruncations reports whether the worker passes truncate events on although a transform has unwrapped the rows.
// A sink that only appends rows keeps a history, from which it deletes nothing unless the config asks for it.
func (s *sink) TakesTruncations(string) bool { return s.truncates || s.hasRowKeys() }

// hasRowKeys reports whether a row's key comes from its source, so that the table has one row for each row there.
func (s *settings) hasRowKeys() bool { return s.keyMode != keyNone && s.keyMode != keyKafka }

// isUnwrappedTruncation recognizes the form in which ExtractNewRecordState passes on a truncate event.
func isUnwrappedTruncation(value *connect.Struct) bool {
	has := func(field string) bool { return value.Schema.Index(field) >= 0 }
	return rowchange.IsEnvelopeSchema(value.Schema.Name, has) && !has("source") &&
		value.Get("op") == string(rowchange.Truncated)
}

func isTruncationCopy(c change) bool {
	return c.statement.Op == database.Truncate && headerIndex(c.record, rowchange.PartitionsHeader) >= 0
}

// checkTruncate returns an error if a truncate event could remove rows that are later than the event.
func (s *sink) checkTruncate(ctx context.Context, r *connect.SinkRecord) error {
	isCopy := headerIndex(r, rowchange.PartitionsHeader) >= 0
	if isCopy && s.keyMode != keyNone {
		return nil
	}
	if isUnordered, err := badrecord.IsUnordered(ctx, s.task, r); !isUnordered {
		return err
	}
	return badRecordf("the truncate event is in a topic with several partitions, so it could remove " +
		"later rows of the others; use a topic with one partition, or set truncate.enabled=false")
}

// truncateCopy applies one partition's copy of a truncate event to a table that has no other source.
func (s *sink) truncateCopy(ctx context.Context, c *change) error {
	at := rowchange.Scan(cdc.Values{}, cdc.Values{}.Items(c.record.Value)).Time
	if !s.state.ready || at == 0 {
		return s.truncateOwn(ctx, c, false)
	}
	id := digest(c.record.Origin.Topic)
	stored, err := s.lockEntries(ctx, kindTruncated, c.shape.target, id)
	if err != nil {
		return err
	}
	if emptied, _ := strconv.ParseInt(stored[id], 10, 64); at <= emptied {
		return s.truncateOwn(ctx, c, true)
	}
	if err := s.writeOne(ctx, c); err != nil || s.rejected[c.record] {
		return err
	}
	return s.writeEntries(ctx, kindTruncated, entry{target: c.shape.target, id: id, content: strconv.FormatInt(at, 10)})
}
