package cdc

import (
	"cmp"
	"context"
	"time"

	"ottla.dev/ottla/connect"
)

// heartbeat writes a record to the heartbeat topic every heartbeat.interval.ms, so that a consumer can tell an idle
// database from a stopped connector. Offsets advance without heartbeats, so they are off by default.
type heartbeat struct {
	topic      string
	key, value *connect.Schema
	interval   time.Duration
	last       time.Time
}

func newHeartbeat(s *Settings) heartbeat {
	return heartbeat{
		topic: cmp.Or(s.cfg.String("topic.heartbeat.name"),
			s.cfg.String("topic.heartbeat.prefix")+s.delimiter+s.Prefix),
		key:      Struct("io.debezium.connector.common.ServerNameKey", Required("serverName", connect.TypeString)),
		value:    Struct("io.debezium.connector.common.Heartbeat", Required("ts_ms", connect.TypeInt64)),
		interval: s.cfg.Millis("heartbeat.interval.ms"),
	}
}

// Heartbeat emits a heartbeat record if one is due. It reports whether it did, so that the source can run
// heartbeat.action.query. p must be the source's current position: with exactly-once delivery, a record without a
// position delays the commit of the records before it.
func (e *Emitter) Heartbeat(ctx context.Context, p connect.Position) (bool, error) {
	h := &e.heartbeat
	if h.interval == 0 || time.Since(h.last) < h.interval {
		return false, nil
	}
	h.last = time.Now()
	return true, e.Emit(ctx, connect.Record{
		Topic: h.topic, KeySchema: h.key, Key: &connect.Struct{Schema: h.key, Values: []any{e.settings.Prefix}},
		ValueSchema: h.value, Value: &connect.Struct{Schema: h.value, Values: []any{h.last.UnixMilli()}},
	}, p)
}
