package task

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
)

// maxReused is the largest buffer that is reused for another record.
const maxReused = 64 << 10

// outgoing holds a source's record from its conversion until Kafka acknowledges it. The value and its buffers then go
// into a pool for later records. With new buffers for each record, the garbage collector takes a third of a task's CPU
// time.
type outgoing struct {
	kgo.Record
	space   []byte             // holds the parts that an AppendingConverter has encoded
	headers []kgo.RecordHeader // the reused array of Record.Headers

	window    *commitWindow // the commit that waits for this record
	done      func(connect.Origin, error)
	rejection chan<- error             // see produceAlone; nil for other records
	memory    int64                    // what the record counts for in the source's buffer
	promise   func(*kgo.Record, error) // calls source.acknowledged; kept to save a closure for each record
}

// newOutgoing returns an empty record.
func (s *source) newOutgoing() *outgoing {
	if o, ok := s.unused.Get().(*outgoing); ok {
		return o
	}

	// space is not nil, so that an empty encoding does not become a null key or value.
	o := &outgoing{space: []byte{}}
	o.promise = func(_ *kgo.Record, err error) { s.acknowledged(o, err) }
	return o
}

// reuse returns a record to the pool, once the producer no longer refers to it. A record with a large or mostly unused
// buffer is dropped, because unused capacity counts against buffer.memory; see footprint.
func (s *source) reuse(o *outgoing) {
	if cap(o.space) > min(maxReused, 4*len(o.space)+1024) || cap(o.headers) > 64 {
		return
	}
	clear(o.headers)
	*o = outgoing{space: o.space[:0], headers: o.headers[:0], promise: o.promise}
	s.unused.Put(o)
}

// encode converts a key, value or header. If the converter can append, the result is a part of o.space and needs no
// allocation of its own.
func (o *outgoing) encode(
	ctx context.Context, c connect.Converter, target connect.Target, schema *connect.Schema, value any,
) ([]byte, error) {
	appender, ok := c.(connect.AppendingConverter)
	if !ok || value == nil {
		return c.Encode(ctx, target, schema, value)
	}
	start := len(o.space)
	space, err := appender.AppendEncoded(ctx, o.space, target, schema, value)
	if err != nil {
		return nil, err
	}
	o.space = space

	// The capacity is limited, so that an append to this part cannot overwrite the next.
	return space[start:len(space):len(space)], nil
}

// footprint returns the memory that the record holds.
func (o *outgoing) footprint() int64 {
	return size(&o.Record) + int64(cap(o.space)-len(o.space)) + recordOverhead
}
