package postgres

import (
	"context"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// An application can write a message to the WAL with pg_logical_emit_message, without changing a table. This file emits
// such messages to the topic PREFIX.message, in Debezium's format.

// messageTopic describes the records of pg_logical_emit_message.
type messageTopic struct {
	name                      string
	key, value, block, detail *connect.Schema
}

func newMessageTopic(s *settings, source *connect.Schema) messageTopic {
	const prefix = "io.debezium.connector.postgresql."
	m := messageTopic{
		name:  s.Topic("message"),
		key:   cdc.Struct(prefix+"MessageKey", cdc.Optional("prefix", connect.TypeString)),
		block: cdc.TransactionBlock(),
	}
	m.detail = cdc.Struct(prefix+"Message", cdc.Optional("prefix", connect.TypeString),
		cdc.Optional("content", s.types.binaryType()))
	m.value = cdc.Struct(
		prefix+"MessageValue",
		cdc.Required("op", connect.TypeString),
		cdc.Optional("ts_ms", connect.TypeInt64),
		connect.Field{Name: "source", Schema: source},
		connect.Field{Name: "transaction", Schema: m.block},
		connect.Field{Name: "message", Schema: m.detail},
	)
	return m
}

// message emits a logical decoding message, which may be outside of any transaction.
func (s *stream) message(ctx context.Context, r *reader, at lsn) error {
	r.bytes(9) // whether it is transactional, and the LSN again
	prefix := r.string()
	content := r.bytes(int(r.uint32()))
	// A message outside a transaction has no BEGIN, at which a stream with an end position normally stops.
	if s.finished = !s.inTransaction && s.until != 0 && at > s.until; s.finished || r.invalid {
		return r.check()
	}
	m := &s.messageTopic
	wanted := s.messages.Match(prefix)
	var block any
	// Advance the position even if the prefix filters drop the message.
	if s.inTransaction {
		s.position.written = s.committed
		if wanted && s.emitter.Transactions {
			block = s.emitter.Count("message", s.transactionID(at), m.block)
		}
		if s.next("MESSAGE", at) == cdc.StepLast { // written before a restart
			return nil
		}
		s.position = s.inside(s.kind, at, s.current.events)
	} else {
		// A message outside a transaction counts as a commit of its own.
		s.lastCommit = at
		s.position = s.position.boundary(at)
		if wanted {
			s.position.written = at
		}
		s.source.setTransaction(0, s.position.micros)
	}
	if !wanted {
		return nil
	}
	detail := &connect.Struct{Schema: m.detail, Values: []any{prefix, s.types.binary(append([]byte{}, content...))}}
	return s.emitter.Emit(ctx, connect.Record{
		Topic:       m.name,
		KeySchema:   m.key,
		Key:         &connect.Struct{Schema: m.key, Values: []any{prefix}},
		ValueSchema: m.value,
		Value: &connect.Struct{
			Schema: m.value,
			Values: []any{"m", time.Now().UnixMilli(), s.source.at("", "", s.lastCommit, at), block, detail},
		},
	}, s.at(s.position))
}
