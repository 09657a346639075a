package cdc

import (
	"context"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/java"
)

// The changes of one database transaction are spread over the topics of its tables, so a consumer cannot tell when it
// has them all. With provide.transaction.metadata, a separate topic gets a BEGIN record and an END record with the
// number of events for each table. Each event also carries the transaction's ID and its own sequence numbers.

// Count is the number of events of a table in a transaction.
type Count struct {
	Table  string
	Events int64
}

// transaction counts the events of the current transaction.
type transaction struct {
	topic      string
	key, value *connect.Schema
	total      int64
	counts     []Count
}

// TransactionBlock returns the schema of the field "transaction" of an event.
func TransactionBlock() *connect.Schema {
	return Struct(
		"event.block",
		Required("id", connect.TypeString),
		Required("total_order", connect.TypeInt64),
		Required("data_collection_order", connect.TypeInt64),
	).AsOptional()
}

func newTransaction(s *Settings) transaction {
	collection := Struct("event.collection", Required("data_collection", connect.TypeString),
		Required("event_count", connect.TypeInt64)).AsOptional()
	return transaction{
		topic: s.Topic(s.cfg.String("topic.transaction")),
		key:   Struct("io.debezium.connector.common.TransactionMetadataKey", Required("id", connect.TypeString)),
		value: Struct("io.debezium.connector.common.TransactionMetadataValue",
			Required("status", connect.TypeString),
			Required("id", connect.TypeString),
			Optional("event_count", connect.TypeInt64),
			connect.Field{
				Name:   "data_collections",
				Schema: &connect.Schema{Type: connect.TypeArray, Optional: true, Value: collection},
			},
			Required("ts_ms", connect.TypeInt64)),
	}
}

// Count counts an event of a table and returns its transaction block. Change calls it for its own
// events.
func (e *Emitter) Count(table, id string, block *connect.Schema) *connect.Struct {
	tx := &e.transaction
	i := slices.IndexFunc(tx.counts, func(c Count) bool { return c.Table == table })
	if i < 0 {
		i = len(tx.counts)
		tx.counts = append(tx.counts, Count{Table: table})
	}
	tx.total++
	tx.counts[i].Events++
	return &connect.Struct{Schema: block, Values: []any{id, tx.total, tx.counts[i].Events}}
}

func (tx *transaction) record(status, id string, events, collections any, at time.Time) connect.Record {
	return connect.Record{
		Topic:       tx.topic,
		KeySchema:   tx.key,
		Key:         &connect.Struct{Schema: tx.key, Values: []any{id}},
		ValueSchema: tx.value,
		Value:       &connect.Struct{Schema: tx.value, Values: []any{status, id, events, collections, at.UnixMilli()}},
	}
}

// Counts returns a copy of the counts of the current transaction.
func (e *Emitter) Counts() []Count { return slices.Clone(e.transaction.counts) }

// Begin starts to count a transaction's events and emits its BEGIN record, unless an earlier run
// has done that. It is called only if Transactions is set.
func (e *Emitter) Begin(ctx context.Context, id string, at time.Time, done bool, p connect.Position) error {
	e.transaction.total = 0
	e.transaction.counts = nil
	if done {
		return nil
	}
	return e.Emit(ctx, e.transaction.record("BEGIN", id, nil, nil, at), p)
}

// End emits the END record of a transaction. It is called only if Transactions is set.
func (e *Emitter) End(ctx context.Context, id string, at time.Time, p connect.Position) error {
	tx := &e.transaction
	// Debezium lists the tables in the iteration order of a Java HashMap.
	java.HashOrder(tx.counts, java.DefaultCapacity, func(c Count) int32 { return java.HashCode(c.Table) })
	collections := []any{}
	for _, c := range tx.counts {
		collections = append(collections, &connect.Struct{
			Schema: tx.value.Fields[3].Schema.Value,
			Values: []any{c.Table, c.Events},
		})
	}
	return e.Emit(ctx, tx.record("END", id, tx.total, collections, at), p)
}
