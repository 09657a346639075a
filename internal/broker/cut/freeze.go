package cut

import (
	"fmt"
	"iter"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker"
)

// Lease is the longest time for which a cut delays acknowledgements.
const Lease = time.Second

// ErrExpired means that a freeze has ended before its thaw.
var ErrExpired = fmt.Errorf("the other brokers did not stop within %v", Lease)

// Freeze holds the partitions that one broker has frozen for a cut, a reading of many partitions' offsets at one
// instant. A frozen partition still appends and replicates, but acknowledges nothing and does not advance its high
// watermark.
//
// The broker calls Start, then Add for each partition, and Thaw when the coordinating broker reports that all brokers
// have frozen. If the coordinator crashed in between, producers would wait for ever. A timer therefore thaws the
// partitions after Lease, and the cut fails.
//
// A Freeze is safe for concurrent use.
type Freeze struct {
	lease *time.Timer

	mu      sync.Mutex
	ended   bool
	frozen  []*broker.Frozen
	members map[*broker.Partition]bool // the frozen and the exempt partitions
}

// Start returns a Freeze that has no partitions yet, and starts its lease. If the lease expires, the partitions that
// were added are thawed, and expired is called.
func Start(expired func()) *Freeze {
	f := &Freeze{members: map[*broker.Partition]bool{}}
	f.lease = time.AfterFunc(Lease, func() {
		_ = f.end() // Thaw reports ErrExpired
		expired()
	})
	return f
}

// Add freezes a partition, and returns its offsets.
func (f *Freeze) Add(p *broker.Partition) (broker.Cut, error) {
	// mu is not held here, so that a blocked partition cannot keep the lease's timer from thawing the other partitions.
	frozen, ok := p.Freeze()
	if !ok {
		return broker.Cut{}, fmt.Errorf("the leader of %s changed before the cut", p.Name())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	// If the lease has expired meanwhile, nothing else would thaw this partition.
	if f.ended {
		frozen.Thaw()
		return broker.Cut{}, ErrExpired
	}
	f.frozen = append(f.frozen, frozen)
	f.members[p] = true
	return frozen.Cut, nil
}

// Exempt makes Thaw accept a partition without freezing it. A backup uses this for the partitions whose records it
// excludes, so that their producers need not wait.
func (f *Freeze) Exempt(p *broker.Partition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.members[p] = true
}

// Thaw ends the freeze, and returns an error unless it has held for all partitions that the cut needs from this broker.
// led yields the needed partitions that the broker leads now. The caller must read Report.MetadataOffset after Thaw, so
// that it covers the leader changes during the freeze.
func (f *Freeze) Thaw(led iter.Seq[*broker.Partition]) error {
	f.lease.Stop()
	if err := f.end(); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for p := range led {
		// A partition that this broker has only just started to lead was not frozen. Check could miss that, because a
		// broker changes the roles of its replicas before it publishes the new metadata image.
		if !f.members[p] {
			return fmt.Errorf("it became the leader of %s during the cut", p.Name())
		}
	}
	return nil
}

// Cancel ends the freeze of a cut that has failed. It may be called after Thaw.
func (f *Freeze) Cancel() {
	f.lease.Stop()
	_ = f.end()
}

// end thaws all partitions, even if one of them has changed its leader and so fails the cut. Later calls return
// ErrExpired.
func (f *Freeze) end() (err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended {
		return ErrExpired
	}
	f.ended = true
	for _, frozen := range f.frozen {
		if !frozen.Thaw() {
			err = fmt.Errorf("the leader of %s changed during the cut", frozen.Partition.Name())
		}
	}
	return err
}
