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

// Freeze is one broker's part of a cut. It is safe for concurrent use.
type Freeze struct {
	lease *time.Timer

	mu      sync.Mutex
	ended   bool
	frozen  []*broker.Frozen
	members map[*broker.Partition]bool
}

// Start returns a freeze without partitions. If its lease expires, it thaws them and calls expired.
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
	frozen, ok := p.Freeze() // without mu, so that a blocked partition does not keep the lease from thawing the others
	if !ok {
		return broker.Cut{}, fmt.Errorf("the leader of %s changed before the cut", p.Name())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended {
		frozen.Thaw()
		return broker.Cut{}, ErrExpired
	}
	f.frozen = append(f.frozen, frozen)
	f.members[p] = true
	return frozen.Cut, nil
}

// Exempt adds a partition whose producers need not wait.
func (f *Freeze) Exempt(p *broker.Partition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.members[p] = true
}

// Thaw ends the freeze, and returns an error unless it has held for all partitions that the cut needs of this broker.
// led yields those that the broker leads now. Report.MetadataOffset must be read afterwards.
func (f *Freeze) Thaw(led iter.Seq[*broker.Partition]) error {
	f.lease.Stop()
	if err := f.end(); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for p := range led {
		if !f.members[p] { // the metadata may not show it yet, because roles change before that is published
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
