package restore

import (
	"cmp"
	"io"
	"math"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/tier/point"
)

// An appender appends batches that already have their offsets to a log, many in one write.
type appender struct {
	log *storage.Log
	// dense fills gaps with empty batches, because a gap means corruption in a log that is not compacted.
	// A topic has gaps if its cleanup.policy was changed.
	dense bool

	begun   bool
	next    model.Offset
	epoch   model.Epoch // of the last batch
	pending [][]byte    // each is one or more batches
}

func newAppender(log *storage.Log, c storage.LogConfig) *appender {
	return &appender{log: log, dense: !c.Compact, epoch: model.NoEpoch}
}

// continueAt truncates a log that has batches below an offset, and continues there.
func (a *appender) continueAt(end model.Offset) error {
	if err := a.log.TruncateTo(end); err != nil {
		return err
	}
	a.begun = true
	a.next = a.log.EndOffset()
	a.epoch, _ = a.log.LatestEpoch()
	return nil
}

// openTransactions returns the producers that have a transaction without a marker, by ID.
func (a *appender) openTransactions() []producer.Info {
	return slices.DeleteFunc(a.log.Producers(), func(p producer.Info) bool { return p.TxnStart == model.NoOffset })
}

// begin makes the empty log start at an offset. Later calls do nothing.
func (a *appender) begin(start model.Offset) error {
	if a.begun {
		return nil
	}
	a.begun = true
	a.next = start
	if start == 0 {
		return nil
	}
	return a.log.TruncateAll(start)
}

// add queues a batch, which must stay valid until the next flush.
func (a *appender) add(b batch.Batch) {
	if a.epoch == model.NoEpoch {
		a.epoch = b.LeaderEpoch()
	}
	if a.dense {
		a.skipTo(b.BaseOffset())
	}
	a.pending = append(a.pending, b)
	a.next = b.NextOffset()
	a.epoch = b.LeaderEpoch()
}

// addNext appends a new batch at the end of the log.
func (a *appender) addNext(b batch.Batch, epoch model.Epoch) {
	b.SetBaseOffset(a.next)
	b.SetLeaderEpoch(epoch)
	a.add(b)
}

// skipTo advances the end of the log to an offset.
func (a *appender) skipTo(offset model.Offset) {
	if offset > a.next {
		a.pending = append(a.pending, storage.AppendPlaceholders(nil, a.next, offset, a.epoch))
		a.next = offset
	}
}

func (a *appender) flush() error {
	var written sync.WaitGroup
	var appends []*storage.Append
	for _, data := range a.pending {
		for b := range batch.All(data) { //nolint:errcheck // the log rejects a malformed tail
			appends = append(appends, &storage.Append{
				Batch:   b,
				Replica: true,
				Epoch:   math.MaxInt32, // nothing fences a log that is being restored
				Done:    func(*storage.Append) { written.Done() },
			})
		}
	}
	written.Add(len(appends))
	a.log.AppendAll(appends...)
	written.Wait()
	a.pending = nil
	var err error
	for _, result := range appends {
		err = cmp.Or(err, result.Err)
	}
	return err
}

// replay calls visit for each batch of the log.
func (a *appender) replay(visit func(batch.Batch) error) error {
	const readBytes = 1 << 20
	for next := a.log.StartOffset(); next < a.next; {
		chunk, err := a.log.Read(next, a.next, readBytes, true)
		if err != nil {
			return err
		}
		data, err := io.ReadAll(io.NewSectionReader(&chunk, 0, chunk.Len()))
		chunk.Close()
		if err != nil || len(data) == 0 {
			return err
		}
		for b, err := range point.Split(data) {
			if err == nil {
				err = visit(b)
			}
			if err != nil {
				return err
			}
			next = b.NextOffset()
		}
	}
	return nil
}
