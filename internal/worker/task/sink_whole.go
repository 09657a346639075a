package task

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/changetopic"
	"ottla.dev/ottla/internal/worker/spec"
)

// This file keeps a new sink from building a partial table. Say a topic of change events began with a snapshot, which
// retention has since deleted. A sink that starts now would copy only the rows that have changed recently, and look
// healthy. So a connect.TableSink checks each topic in which it has no offset yet, and does not write an incomplete
// topic unless ottla.allow.partial.table is set.

// startCheck is the state of the check of one topic. The zero value means that no check is pending.
type startCheck uint8

const (
	checkDue     startCheck = iota + 1
	checkWaiting            // for a record that shows whether the topic has change events
)

// needsWholeTables reports whether the sink may have to fail on a topic that lacks rows.
func (s *sink) needsWholeTables() bool {
	_, keepsTables := s.sink.(connect.TableSink)
	return keepsTables && !s.Spec.Common.Bool(spec.PartialProperty)
}

// noteStart schedules the check of a topic in which a partition has no offset. The caller holds s.mu.
func (s *sink) noteStart(topic string, offset int64) {
	// A sink with a start needs no earlier record, and the source reports whether it has written the rows after it.
	_, mode := s.Spec.StartOf(topic, [16]byte{}, 0)
	if offset >= 0 || mode != "" || !s.needsWholeTables() {
		return
	}
	if s.unchecked == nil {
		s.unchecked = map[string]startCheck{}
	}
	s.unchecked[topic] = checkDue
}

// checkStarts runs the pending checks. It holds an incomplete topic if the sink can continue without it, and otherwise
// returns an error. It must precede the first commit for the topic, because a topic with offsets is not checked again.
// The caller holds s.mu.
func (s *sink) checkStarts(ctx context.Context, fetches kgo.Fetches) error {
	if len(s.unchecked) == 0 {
		return nil
	}
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		if len(f.Records) > 0 && s.unchecked[f.Topic] == checkWaiting {
			s.unchecked[f.Topic] = checkDue
		}
	})
	reader := changetopic.Reader{
		Accept: "set " + spec.PartialProperty + "=true",
		Group:  ConsumerGroup(s.Env.Connector, s.Consumer.Config),
	}
	for _, topic := range slices.Sorted(maps.Keys(s.unchecked)) {
		if s.unchecked[topic] != checkDue || s.holds.isIncomplete(topic) {
			continue
		}
		switch err := s.checkStart(ctx, topic, reader); {
		case errors.Is(err, changetopic.ErrNoValues):
			s.unchecked[topic] = checkWaiting
		case err != nil:
			if err := s.holds.holdIncomplete(err); err != nil {
				return err
			}
		default:
			delete(s.unchecked, topic)
		}
	}
	return nil
}

// checkStart returns an error if the sink needs all rows of a topic's table and the topic is incomplete. It completes
// reader with a client and the task's converters.
func (s *sink) checkStart(ctx context.Context, topic string, reader changetopic.Reader) error {
	client, err := s.Consumer.Open(kgo.BrokerMaxReadBytes(maxResponseBytes))
	if err != nil {
		return err
	}
	defer client.Close()
	reader.Client = client
	reader.Timeout = listTimeout
	reader.Recognize = func(r *kgo.Record) (change.Code, bool) { return s.pipeline.recognize(ctx, r) }
	problem := reader.Check(ctx, topic)
	tables, keepsTables := s.sink.(connect.TableSink)
	if problem == nil || !keepsTables {
		return nil
	}
	// The sink is asked last, because it may have to read its destination.
	if needs, err := tables.NeedsAllRows(ctx, topic); !needs || err != nil {
		return err
	}
	return problem
}

// recognize implements changetopic.Reader.Recognize: it reports whether a record is a change event. It uses the task's
// converters, because only they know the connector's schema registry.
func (p *pipeline) recognize(ctx context.Context, r *kgo.Record) (code change.Code, isEvent bool) {
	var headers []connect.RawHeader
	for _, h := range r.Headers {
		headers = append(headers, connect.RawHeader{Name: h.Key, Value: h.Value})
	}
	schema, value, err := p.value.Decode(ctx, connect.Target{Topic: r.Topic, Headers: headers}, r.Value)
	row, isStruct := value.(*connect.Struct)
	if err != nil || schema == nil || !isStruct {
		return "", false
	}
	has := func(field string) bool { return schema.Index(field) >= 0 }
	if change.IsEnvelopeSchema("", has) { // by its fields, because a router or a registry may have renamed it
		op, _ := row.Get("op").(string)
		return change.Code(op), true
	}
	// A transform may have flattened the event into a plain row, which the schema names or the field for deletes
	// reveal.
	key, _, err := p.key.Decode(ctx, connect.Target{Role: connect.RoleKey, Topic: r.Topic, Headers: headers}, r.Key)
	hasRowSchemas := err == nil && key != nil && change.IsRowSchema(key.Name, schema.Name)
	return "", hasRowSchemas || has(change.DeletedField)
}
