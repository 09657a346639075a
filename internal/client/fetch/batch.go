package fetch

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
)

// A Kind is the relation of a batch to transactions.
type Kind int8

// The kinds of batches.
const (
	Plain     Kind = iota // written outside a transaction
	Committed             // part of a committed transaction
	Aborted               // part of an aborted transaction; only with Options.KeepAborted
	Undecided             // part of a transaction, read with ReadUncommitted, which does not show the outcome
	Control               // a transaction marker; only with Options.KeepControl
)

// A Batch is a record batch with at least one record, whose checksum has been verified. The first
// batch of a result may start before the requested offset.
type Batch struct {
	// Data points into the response. If Legacy is true, its accessors do not apply.
	Data batch.Batch
	Kind Kind
	// Next is the offset after the batch. Compaction may have removed the records before it.
	Next int64
}

const (
	// Every message format starts with an offset and a length, and has its magic byte at magicAt.
	lengthAt     = 8
	magicAt      = 16
	currentMagic = 2
)

// Legacy reports whether the batch is in message format v0 or v1, which Apache Kafka wrote before
// 0.11. Only a Decoder reads such a batch, and verifies its checksum.
func (b Batch) Legacy() bool { return b.Data[magicAt] < currentMagic }

// lacksRecordsFrom reports whether an offset between a position and the end of the batch may have no record.
func (b Batch) lacksRecordsFrom(position int64) bool {
	if b.Legacy() {
		return true // the header has no count
	}
	base := int64(b.Data.BaseOffset())
	return position < base || int64(b.Data.Count()) < b.Next-base
}

// Records iterates over the records of the batch without allocating them, as batch.Codecs.Records
// does. It fails with batch.ErrTooLarge once they decompress to more than maxBytes; 0 means 2 GiB.
// The caller skips the records below its position.
func (b Batch) Records(codecs *batch.Codecs, maxBytes int64) iter.Seq2[batch.Record, error] {
	return func(yield func(batch.Record, error) bool) {
		if b.Legacy() {
			yield(
				batch.Record{},
				fmt.Errorf("%w: message format v%d is not supported", batch.ErrInvalid, b.Data[magicAt]),
			)
			return
		}
		codecs.Records(b.Data, maxBytes)(yield)
	}
}

// nextBatch returns the first batch of data, without its kind. Its Data is nil if data is empty or
// has only the start of a batch, as the end of a response may.
func nextBatch(data []byte) (Batch, error) {
	if len(data) <= magicAt {
		return Batch{}, nil
	}
	size := batch.LengthEnd + int64(int32(binary.BigEndian.Uint32(data[lengthAt:])))
	if size > int64(len(data)) {
		return Batch{}, nil
	}
	if size <= magicAt {
		return Batch{}, fmt.Errorf("%w: its size is %d", batch.ErrCorrupt, size)
	}
	b := Batch{Data: data[:size:size]}
	if b.Legacy() {
		// A compressed legacy message has the offset of the last message inside it.
		b.Next = int64(binary.BigEndian.Uint64(data)) + 1
		return b, nil
	}
	if err := b.Data.Check(); err != nil {
		return Batch{}, err
	}
	b.Next = int64(b.Data.NextOffset())
	return b, nil
}

// split sets the batches of a result from a response, and moves its cursor past them.
func (r *Result) split(p *kmsg.FetchResponseTopicPartition, opts *Options) {
	txns := newTransactions(p.AbortedTransactions, opts.Isolation)
	for data := p.RecordBatches; ; {
		b, err := nextBatch(data)
		if err != nil {
			r.failAt(r.Cursor.offset, err)
		}
		if b.Data == nil {
			return
		}
		data = data[len(b.Data):]
		epoch := int32(NoEpoch)
		wanted := true
		if !b.Legacy() {
			epoch = int32(b.Data.LeaderEpoch())
			b.Kind = txns.classify(b.Data)
			wanted = b.Data.Count() != 0 && opts.keeps(b.Kind)
		}
		if b.Next <= r.Cursor.offset {
			continue
		}
		r.Compacted = r.Compacted || b.lacksRecordsFrom(r.Cursor.offset)
		r.Cursor.Advance(b.Next, epoch)
		if wanted {
			r.Batches = append(r.Batches, b)
		}
	}
}

// failAt ends a result before a batch that cannot be read. If the result has advanced, it stays
// valid, and the next fetch starts with that batch and fails.
func (r *Result) failAt(offset int64, err error) {
	r.Cursor.rewind(offset)
	if !r.Advanced() {
		r.Err = fmt.Errorf("batch at offset %d: %w", offset, err)
	}
}

// IsCorrupt reports whether an error means that records are corrupt: on the broker's disk
// (CORRUPT_MESSAGE), or as they were received.
func IsCorrupt(err error) bool {
	return errors.Is(err, kerr.CorruptMessage) || errors.Is(err, batch.ErrCorrupt)
}

type abortedTransaction = kmsg.FetchResponseTopicPartitionAbortedTransaction

// transactions follows the aborted transactions through the batches of one response.
type transactions struct {
	isolation Isolation
	upcoming  []abortedTransaction // those that have not started yet, by first offset
	aborting  map[int64]bool       // the producers that are within one
}

func newTransactions(aborted []abortedTransaction, isolation Isolation) transactions {
	t := transactions{isolation: isolation, upcoming: aborted}
	if len(aborted) > 0 {
		t.aborting = map[int64]bool{}
		slices.SortFunc(aborted, func(a, b abortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	}
	return t
}

// classify returns the kind of a batch. It must see every batch, in order.
func (t *transactions) classify(b batch.Batch) Kind {
	for len(t.upcoming) > 0 && t.upcoming[0].FirstOffset <= int64(b.LastOffset()) {
		t.aborting[t.upcoming[0].ProducerID] = true
		t.upcoming = t.upcoming[1:]
	}
	producer := b.Producer().ID
	switch {
	case b.Control():
		if t.aborting[producer] && isMarker(b, batch.Abort) {
			delete(t.aborting, producer)
		}
		return Control
	case !b.Transactional():
		return Plain
	case t.isolation == ReadUncommitted:
		return Undecided
	case t.aborting[producer]:
		return Aborted
	}
	return Committed
}

func isMarker(b batch.Batch, want batch.ControlType) bool {
	if b.Codec() != batch.None {
		return false
	}
	var noCodecs *batch.Codecs // an uncompressed batch needs none
	for record, err := range noCodecs.Records(b, 0) {
		kind, keyErr := batch.ParseControlKey(record.Key)
		return err == nil && keyErr == nil && kind == want
	}
	return false
}
