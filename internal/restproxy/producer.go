package restproxy

import (
	"context"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
)

const (
	maxIdleProducers = 256    // of one caller
	maxSequences     = 10_000 // of one producer; deleted topics would otherwise add up
)

// A producer is the state of an idempotent producer. One request uses it at a time, so a batch that is rejected or
// abandoned leaves no gap in the sequence of another request. Later requests reuse it, because brokers remember each
// producer ID for a day.
type producer struct {
	id        int64
	epoch     int16 // the first epoch of each sequence
	sequences map[sequenceKey]*sequence
	retired   bool // must not be reused
}

type sequenceKey struct {
	topic     string
	topicID   [16]byte
	partition int32
}

// A sequence numbers a producer's records in one partition.
type sequence struct {
	epoch int16
	next  int32
}

func (s *sequence) advance(records int) { s.next = (s.next + int32(records)) & math.MaxInt32 }

func (p *producer) sequence(key sequenceKey) *sequence {
	if p.sequences[key] == nil {
		p.sequences[key] = &sequence{epoch: p.epoch}
	}
	return p.sequences[key]
}

func (c *callerClient) takeProducer(ctx context.Context) (*producer, error) {
	select {
	case p := <-c.producers:
		return p, nil
	default:
	}
	var resp *kmsg.InitProducerIDResponse
	err := retries().Do(ctx, canPass, func() (err error) {
		resp, err = kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, c.kafka)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	switch {
	case errclass.Denied(err):
		return nil, fmt.Errorf("the caller has the WRITE permission on no topic: %w", err)
	case err != nil:
		return nil, fmt.Errorf("cannot get a producer ID: %w", err)
	}
	return &producer{id: resp.ProducerID, epoch: resp.ProducerEpoch, sequences: map[sequenceKey]*sequence{}}, nil
}

func (c *callerClient) returnProducer(p *producer) {
	if p.retired || len(p.sequences) > maxSequences {
		return
	}
	select {
	case c.producers <- p:
	default:
	}
}
