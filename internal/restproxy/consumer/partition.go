package consumer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// A partition is the state of one assigned partition, guarded by Consumer.mu. A seek replaces the whole value, so a
// fetch or a delivery that is under way updates a value that is no longer used.
type partition struct {
	name model.TopicPartition
	progress
	committed int64 // the offset that this consumer last loaded or committed as its position, or -1
	busy      bool  // a job is working on a copy of progress
	served    int64 // Consumer.deliveries when the partition last had records in a response
	// unconfirmed is the position before the responses that the client has yet to confirm, or nil.
	unconfirmed *fetch.Position
}

// progress is the part of a partition that a job changes.
type progress struct {
	stage    stage
	position fetch.Position // after the last delivered record
	queue    []*kgo.Record  // fetched, but not delivered
	cursor   fetch.Cursor   // after the last fetched batch
	leader   fetch.Leader
	located  bool // leader is believed to be current
	fetched  bool // a fetch has succeeded since the position was set
	trouble  trouble
	backoff  retry.Backoff
}

// A stage is how far a partition has got in finding its position.
type stage int8

const (
	needsCommitted stage = iota
	needsReset
	positioned
)

func newPartition(name model.TopicPartition) *partition {
	start := progress{
		leader:  fetch.Leader{ID: fetch.NoLeader, Epoch: fetch.NoEpoch},
		backoff: retry.Backoff{First: firstPause, Max: maxPause},
	}
	return &partition{name: name, committed: -1, progress: start}
}

func (p *partition) moveTo(at fetch.Position) {
	p.stage = positioned
	p.position = at
	p.cursor = fetch.NewCursor(p.name.Topic, p.cursor.TopicID, p.name.Partition, at)
}

// locate takes the leader from the metadata of the partition's topic.
func (p *partition) locate(topic fetch.TopicMetadata) {
	leader := topic.Leader(p.name.Partition)
	switch {
	case int(p.name.Partition) >= len(topic.Leaders):
		p.fail(kerr.UnknownTopicOrPartition)
		return
	case topic.ID != p.cursor.TopicID:
		// The position in a deleted topic means nothing in a new topic of the same name.
		p.stage = needsCommitted
		p.cursor.TopicID = topic.ID
		p.leader = leader
	case leader.Epoch >= p.leader.Epoch: // stale metadata must not lead back to a former leader
		p.leader = leader
	}
	p.located = true
}

func (p *partition) fail(err error) {
	place := fmt.Sprintf("topic %s, partition %d", p.name.Topic, p.name.Partition)
	if p.stage == positioned {
		place += fmt.Sprintf(", offset %d", p.position.Offset)
	}
	p.located = false
	p.trouble.note(fmt.Errorf("cannot read %s: %w", place, err), fetch.Retriable(err))
}

// delivered moves the position past the first n records of the queue.
func (p *partition) delivered(n int) {
	if p.unconfirmed == nil {
		p.unconfirmed = new(p.position)
	}
	if n == len(p.queue) {
		// The cursor has also passed transaction markers, so a group that has read everything shows no lag.
		p.position = p.cursor.Position()
		p.queue = nil
		return
	}
	last := p.queue[n-1]
	p.position = fetch.Position{Offset: last.Offset + 1, Epoch: last.LeaderEpoch}
	p.queue = p.queue[n:]
}

type partitions map[model.TopicPartition]*partition

// restart discards the queued records and the outcome of running jobs, and keeps the positions.
func (ps partitions) restart() {
	for name, former := range ps {
		p := newPartition(name)
		p.committed = former.committed
		p.served = former.served
		if former.stage == positioned {
			p.cursor.TopicID = former.cursor.TopicID
			p.leader = former.leader
			p.moveTo(former.position)
			p.unconfirmed = former.unconfirmed
		}
		ps[name] = p
	}
}

// inFairOrder returns the partitions, starting with the partition that has waited longest for a delivery.
func (ps partitions) inFairOrder() []*partition {
	return slices.SortedFunc(maps.Values(ps), func(a, b *partition) int {
		return cmp.Or(cmp.Compare(a.served, b.served), a.name.Compare(b.name))
	})
}

// outageAfter is how long polls hide retriable errors. A rolling restart thus causes empty responses at worst, but an
// outage does not look like an idle topic.
const outageAfter = 30 * time.Second

// trouble is a run of failures. The zero value means that the last attempt succeeded.
type trouble struct {
	err         error
	permanent   bool
	first, last time.Time
}

func (t *trouble) note(err error, retriable bool) {
	t.last = time.Now()
	if t.err == nil {
		t.first = t.last
	}
	t.err = err
	// A bearer token can expire between two requests, and the next request brings its successor.
	t.permanent = !retriable && !errclass.Is(err, kerr.SaslAuthenticationFailed, kerr.IllegalSaslState)
}

// outage returns the last error if the failures have lasted for outageAfter.
func (t *trouble) outage() error {
	if t.last.Sub(t.first) < outageAfter {
		return nil
	}
	return t.err
}
