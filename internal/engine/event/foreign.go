package event

import (
	"bytes"
	"encoding/binary"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
)

// ForeignJoin joins the rows of a left table with the right rows that they refer to (KIP-213), such as orders with
// their customers. Orders are partitioned by order ID, so the task that has an order usually does not have its
// customer. The join therefore runs in three parts, with a repartition topic between each two:
//
//  1. Subscriber sends a subscription for the order to the task that owns the customer's key.
//  2. Responder stores the subscription, and responds with the customer, at once and after each change.
//  3. Resolver, back in the order's task, combines the response with the current order.
//
// If the order has moved to another customer meanwhile, the response is stale and is dropped. The responses for one
// foreign key stay in order, so the last response is current. The formats are:
//
//	subscription   foreign key → formatVersion | left partition, or -1 to unsubscribe | left key
//	store          length | foreign key | left key → formatVersion | left partition
//	response       left key → formatVersion | length | foreign key | 0, or 1 and the right value
type ForeignJoin[K, L, F, R, V any] struct {
	Keys        Format[K]
	ForeignKeys Format[F]
	Rights      Format[R]
	// ForeignKey returns the key to which a left row refers, or false if there is none.
	ForeignKey func(K, L) (F, bool)
	Left       bool // a left join: a left row without a match has a result too
	Combine    func(L, *R) V
	// Unhashed is the number of bytes at the end of a foreign key that do not affect its partition, such as the window
	// of a windowed key.
	Unhashed int
}

const (
	subscriptionHeader = 1 + 4 // the length of formatVersion and the left partition
	unsubscribe        = -1    // in place of the left partition
)

// refersTo returns the encoded foreign key of a row, or nil.
func (j *ForeignJoin[K, L, F, R, V]) refersTo(buf *[]byte, key K, row L) ([]byte, error) {
	foreign, ok := j.ForeignKey(key, row)
	if !ok {
		return nil, nil
	}
	return j.ForeignKeys.Bytes(buf, nil, foreign)
}

// result returns the change for a left row and its match, which may be nil.
func (j *ForeignJoin[K, L, F, R, V]) result(key K, row L, match *R, m Meta) Event[K, V] {
	e := Event[K, V]{Key: key, Meta: m.Derived()}
	e.Null = m.Null || match == nil && !j.Left
	if !e.Null {
		e.Value = j.Combine(row, match)
	}
	return e
}

// Subscriber returns the operator for the changes of the left table. It writes subscriptions to an
// output, and the results that need no right row to next.
func (j *ForeignJoin[K, L, F, R, V]) Subscriber(s *Scope, output int, next Flow[K, V]) Flow[K, L] {
	out := NewOutlet(s, next)
	keys := keyEncoder[K]{scope: s, format: j.Keys}
	var oldBuf, newBuf, value []byte
	send := func(foreign, key []byte, partition int32, e *Event[K, L]) error {
		value = append(value[:0], formatVersion)
		value = binary.BigEndian.AppendUint32(value, uint32(partition))
		value = append(value, key...)
		return s.Context.EmitBy(output, &topology.Record{Key: foreign, Value: value, Headers: e.Headers, Time: e.Time},
			foreign[:len(foreign)-j.Unhashed])
	}
	return Each(out, func(e *Event[K, L]) error {
		key, err := keys.of(e.Key, &e.Meta)
		if key == nil || e.Stale {
			return err
		}

		// Find the foreign keys of the old and the new row. Either is nil if there is none.
		var before, now []byte
		if e.Old != nil {
			before, err = j.refersTo(&oldBuf, e.Key, *e.Old)
		}
		if err == nil && !e.Null {
			now, err = j.refersTo(&newBuf, e.Key, e.Value)
		}
		if err != nil {
			return s.Fail(e.Source, err)
		}

		// The row no longer refers to its old foreign key.
		if before != nil && (now == nil || !bytes.Equal(before, now)) {
			if err := send(before, key, unsubscribe, e); err != nil {
				return err
			}
		}
		// Subscribe even if the foreign key is unchanged. The right row is not kept here, so the new result can be
		// computed only from a response.
		if now != nil {
			return send(now, key, s.Context.Partition(), e)
		}
		return out.Add(j.result(e.Key, e.Value, nil, e.Meta))
	})
}

// Responder returns the operators of the task that owns the right rows: for the records of the
// subscription topic, and for the changes of the right table. Both write responses to an output.
func (j *ForeignJoin[K, L, F, R, V]) Responder(
	s *Scope, name string, right Lookup[F, R], output int,
) (func(*topology.Record) error, Flow[F, R]) {
	subscriptions := s.Context.Store(name)
	keys := keyEncoder[F]{scope: s, format: j.ForeignKeys}
	var response, buf []byte
	// prepare builds the response for a foreign key, and respond sends it to one subscriber. A change of a
	// right row is thus encoded once for all its subscribers.
	prepare := func(prefix string, exists bool, raw []byte, row R) error {
		response = append(append(append(response[:0], formatVersion), prefix...), 0)
		if !exists {
			return nil
		}
		value, err := j.Rights.Bytes(&buf, raw, row)
		response = append(append(response[:len(response)-1], 1), value...)
		return err
	}
	respond := func(key, header []byte, headers []topology.Header, t int64) error {
		if len(header) < subscriptionHeader || header[0] != formatVersion {
			return errFormat
		}
		return s.Context.EmitTo(
			output,
			&topology.Record{Key: key, Value: response, Headers: headers, Time: t},
			int32(binary.BigEndian.Uint32(header[1:])),
		)
	}

	subscribe := func(r *topology.Record) error {
		if len(r.Value) < subscriptionHeader || r.Value[0] != formatVersion {
			return errFormat
		}
		prefix := delimit(r.Key)
		header := r.Value[:subscriptionHeader]
		key := r.Value[subscriptionHeader:]
		stored := append([]byte(prefix), key...)
		if int32(binary.BigEndian.Uint32(header[1:])) == unsubscribe {
			return subscriptions.Delete(stored, r.Time)
		}

		// Respond with the current right row. The subscription is stored even if there is no such row, because one may
		// be inserted later.
		foreign, err := j.ForeignKeys.Parse(r.Key)
		if err != nil {
			return err
		}
		found, err := right(foreign, r.Key, engine.End)
		if err == nil {
			err = prepare(prefix, found.OK, nil, found.Value)
		}
		if err == nil {
			err = subscriptions.Put(stored, header, r.Time)
		}
		if err != nil {
			return err
		}
		if !found.OK {
			found.Time = engine.Start // so that the response has the time of the subscription
		}
		return respond(key, header, r.Headers, s.later(r.Time, found.Time))
	}

	// A change of a right row goes to all its subscribers, whose entries share the foreign key as their prefix.
	return subscribe, Each(NewOutlet[F, R](s, nil), func(e *Event[F, R]) error {
		foreign, err := keys.of(e.Key, &e.Meta)
		if foreign == nil || e.Stale {
			return err
		}
		prefix := delimit(foreign)
		if err := prepare(prefix, !e.Null, e.RawValue, e.Value); err != nil {
			return s.Fail(e.Source, err)
		}
		return subscriptions.Scan(
			[]byte(prefix),
			[]byte(store.PrefixEnd(prefix)),
			func(stored, header []byte, _ int64) (bool, error) {
				return true, respond(stored[len(prefix):], header, e.Headers, e.Time)
			},
		)
	})
}

// Resolver returns the function that turns a record of the response topic into a result.
func (j *ForeignJoin[K, L, F, R, V]) Resolver(left Lookup[K, L], out *Outlet[K, V]) func(*topology.Record) error {
	var buf []byte
	return func(r *topology.Record) error {
		const header = 1 + lengthSize
		if len(r.Value) < header || r.Value[0] != formatVersion ||
			int64(binary.BigEndian.Uint32(r.Value[1:])) >= int64(len(r.Value)-header) {
			return errFormat
		}
		n := header + int(binary.BigEndian.Uint32(r.Value[1:])) // the index of the byte after the foreign key

		key, err := j.Keys.Parse(r.Key)
		if err != nil {
			return err
		}
		row, err := left(key, r.Key, engine.End)
		// If the left row has been deleted meanwhile, Subscriber has already emitted the tombstone.
		if err != nil || !row.OK {
			return err
		}
		// Drop the response if the left row has moved to another foreign key since it subscribed.
		current, err := j.refersTo(&buf, key, row.Value)
		if err != nil || current == nil || !bytes.Equal(current, r.Value[header:n]) {
			return err
		}

		var match *R
		if r.Value[n] == 1 {
			value, err := j.Rights.Parse(r.Value[n+1:])
			if err != nil {
				return err
			}
			match = &value
		}
		return out.Add(j.result(key, row.Value, match, Meta{
			Time:    r.Time,
			RawKey:  r.Key,
			Headers: r.Headers,
			Source:  r,
		}))
	}
}
