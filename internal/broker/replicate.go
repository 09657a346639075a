package broker

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// This file appends the records of a Fetch response to a follower's logs. A response may have batches for hundreds of
// partitions. They are checked against their CRCs, so that a leader's corruption does not spread, and written straight
// from the connection's buffer. All partitions share one sync of the log directory's journal. fetchresponse.go then
// handles each partition's result.

// errReplicated is returned when a fetch response contains invalid batches.
var errReplicated = errors.New("corrupt data from the leader")

// append appends a response's batches to all partitions concurrently. It returns only when every
// append is written or rejected, because the bytes belong to the connection's buffer.
func (f *fetcher) append(resp *kmsg.FetchResponse, ready map[model.TopicIDPartition]*followed) {
	f.copyArrivals(resp, ready)

	// Count the batches first, so that their requests fit in one slice that is reused for every response.
	batches := 0
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			for _, err := range batch.All(resp.Topics[i].Partitions[j].RecordBatches) {
				if err == nil {
					batches++
				}
			}
		}
	}
	if cap(f.appends) < batches {
		f.appends = make([]storage.Append, batches)
	}
	free := f.appends[:batches]
	var written sync.WaitGroup
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			rp := &resp.Topics[i].Partitions[j]
			it := ready[model.TopicIDPartition{ID: resp.Topics[i].TopicID, Partition: rp.Partition}]
			if it == nil {
				continue
			}
			it.err = nil
			it.partial = false
			it.fetchedEnd = it.fetchOffset
			if it.removed.Load() { // another fetcher may have taken over
				it.err = storage.ErrFenced
				continue
			}
			if rp.ErrorCode != 0 {
				continue
			}
			if it.err = f.mustRestart(it, rp); it.err == nil && len(rp.RecordBatches) > 0 {
				it.begun = true
				free = free[it.append(rp.RecordBatches, free, &written, true):]
			}
		}
	}
	written.Wait()
	f.b.FlushJournals() // one sync of the journal covers the whole response
	clear(f.appends[:batches])
}

// append passes one partition's batches to its log. It takes the storage.Append values from free and returns the number
// used. it.err is valid once the wait group written is done. If more is set, the caller must then call FlushJournals.
func (it *followed) append(data []byte, free []storage.Append, written *sync.WaitGroup, more bool) (n int) {
	var mu sync.Mutex
	done := func(a *storage.Append) {
		if a.Err != nil {
			mu.Lock()
			if it.err == nil {
				it.err = a.Err
			}
			mu.Unlock()
		}
		written.Done()
	}
	list := make([]*storage.Append, 0, 8)
	leaps := false
	for b, err := range batch.All(data) {
		// Apache Kafka cuts a response at the size limit, even within a batch. The next fetch gets that batch again.
		if errors.Is(err, batch.ErrShort) {
			it.partial = true
			break
		}
		if err == nil {
			err = b.Check()
		}
		if err != nil {
			mu.Lock()
			it.err = fmt.Errorf("%w: after offset %d: %w", errReplicated, it.p.Log().EndOffset(), err)
			mu.Unlock()
			break
		}
		if n == 0 && b.Count() == 0 {
			b = it.trim(b)
		}
		leaps = leaps || storage.IsWideGap(it.fetchedEnd, b.BaseOffset())
		it.fetchedEnd = b.NextOffset()
		a := &free[n]
		n++
		*a = storage.Append{
			Batch:       b,
			Replica:     true,
			FetchOffset: it.fetchOffset,
			Epoch:       it.epoch,
			More:        more,
			Done:        done,
		}
		list = append(list, a)
	}
	written.Add(len(list))
	if leaps {
		// A leap is a jump in the offsets that is too wide for one segment. It rolls the segment, which waits for the
		// disk. A standby's failover puts a leap into all partitions at once, so these appends run in parallel.
		go it.p.appendWithSlot(slices.Clone(list)) // the clone keeps list on the stack
		return n
	}
	it.p.Log().AppendAll(list...)
	return n
}

// appendWithSlot appends within the log directory's limit on concurrent disk work (replica.Disks).
func (p *Partition) appendWithSlot(appends []*storage.Append) {
	log := p.Log()
	defer p.broker().disks.AcquireSlot(log.LogDir())()
	log.AppendAll(appends...)
}

// trim returns the part of an empty batch that lies beyond the local log end offset. A leader that
// has accepted a loss covers the lost offsets with one empty batch, and this replica may already
// have the first of the lost offsets.
func (it *followed) trim(b batch.Batch) batch.Batch {
	if end := it.p.Log().EndOffset(); b.BaseOffset() < end && end < b.NextOffset() {
		return storage.Placeholder(end, b.NextOffset(), b.LeaderEpoch())
	}
	return b
}

// restartAtBatch restarts the local log at the first batch in data. DeleteRecords can put the
// leader's log start offset in the middle of a batch. The batch is kept whole, so its base offset
// is below the leader's start offset and below the end of the local log, which is empty or has only
// older records.
func (it *followed) restartAtBatch(data []byte) error {
	b, err := batch.First(data)
	if err != nil {
		return err
	}
	if err := it.p.Log().Restart(it.epoch, b.BaseOffset(), replica.FollowedStart()); err != nil {
		return err
	}
	it.err = nil
	it.fetchOffset = it.p.Log().EndOffset()
	var written sync.WaitGroup
	it.append(b, make([]storage.Append, 1), &written, false)
	written.Wait()
	return it.err
}

// follow applies the high watermark and log start offset from a fetch response. It reports whether
// the local log start offset has advanced.
func (p *Partition) follow(epoch model.Epoch, high, start model.Offset) (advanced bool) {
	end := p.Log().EndOffset()
	p.mu.Lock()
	r := p.role.Load()
	// Ignore a response from an earlier leader.
	if p.lead != nil || r.Epoch != epoch || r.Dead != nil {
		p.mu.Unlock()
		return false
	}
	p.remote.leaderStart.Store(int64(start))
	var polls *Poll
	// A follower can serve consumers, but only up to the records that it has itself.
	if high = min(high, end); high > p.High() {
		p.high.Store(int64(high))
		polls = take(p.polls)
	}
	p.mu.Unlock()
	firePolls(polls)
	if start <= p.Log().StartOffset() || start > end {
		return false
	}
	return p.Log().RaiseStart(start, replica.FollowedStart()) == nil
}

// lowerHigh lowers the high watermark to the log end offset after a truncation.
func (p *Partition) lowerHigh() {
	end := p.Log().EndOffset()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead == nil && p.High() > end {
		p.high.Store(int64(end))
	}
}
