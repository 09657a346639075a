package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// roundWait is how long a round waits for a response. A slower request continues in the background,
// and its broker sits out the following rounds, so that it does not delay the others.
const roundWait = maxWait + 150*time.Millisecond

// A flight is a Fetch request to one leader. It works on copies of the partitions until it lands.
type flight struct {
	originals, copies []*partition
	cancel            context.CancelFunc
	done              chan struct{}
}

// fetchAll sends a request to each leader that has none outstanding, and applies the responses that arrive in time.
func (r *reader) fetchAll(ctx context.Context) {
	late := r.flights
	byLeader, wait := r.assign()
	started := make([]*flight, 0, len(byLeader))
	for leader, partitions := range byLeader {
		started = append(started, r.takeOff(ctx, leader, partitions, wait, len(byLeader)+len(late)))
	}
	timer, cancel := context.WithTimeout(ctx, roundWait)
	defer cancel()
	if len(started) == 0 && len(late) > 0 {
		await(timer, late[0].done)
	}
	r.flights = nil
	for _, f := range started {
		await(timer, f.done)
		r.land(f, true)
	}
	for _, f := range late {
		r.land(f, false)
	}
}

func await(ctx context.Context, done <-chan struct{}) {
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// assign returns the partitions to fetch by their leaders, and how long a leader may wait for records.
func (r *reader) assign() (map[int32][]*partition, time.Duration) {
	byLeader := map[int32][]*partition{}
	busy := map[int32]bool{}
	wait := maxWait
	for _, f := range r.flights {
		for i, p := range f.originals {
			busy[f.copies[i].leader] = true
			if p.leader != f.copies[i].leader {
				f.cancel()
			}
		}
	}
	r.round++
	for i := range r.partitions {
		p := r.partitions[(i+r.round)%len(r.partitions)] // a response has room for only the first few
		p.fetched = false
		p.atEnd = false
		if p.flying || busy[p.leader] || !r.Follow && p.next >= p.end {
			continue
		}
		p.fetched = true
		p.err = nil
		if p.leader < 0 {
			p.err = kerr.LeaderNotAvailable
			continue
		}
		byLeader[p.leader] = append(byLeader[p.leader], p)
		if p.behind {
			wait = 0 // a broker without records must not delay the others
		}
	}
	return byLeader, wait
}

func (r *reader) takeOff(
	ctx context.Context, leader int32, partitions []*partition, wait time.Duration, leaders int,
) *flight {
	f := &flight{originals: partitions, done: make(chan struct{})}
	bytes := max(r.bytes/leaders, minFetchBytes)
	for _, p := range partitions {
		f.copies = append(f.copies, new(*p))
		p.flying = true
		p.fetched = false
	}
	ctx, f.cancel = context.WithCancel(ctx)
	go func() {
		defer close(f.done)
		defer f.cancel()
		r.fetch(ctx, leader, f.copies, wait, bytes, &allowance{
			Decompressor: r.decompressor,
			left:         2 * pollMemory / leaders,
		})
	}()
	return f
}

// land applies the result of a flight if it has one. An old result cannot show that a partition is idle.
func (r *reader) land(f *flight, fresh bool) {
	select {
	case <-f.done:
	default:
		r.flights = append(r.flights, f)
		return
	}
	for i, p := range f.originals {
		result := f.copies[i]
		result.leader = p.leader
		result.epoch = p.epoch
		result.atEnd = result.atEnd && fresh
		result.flying = false
		result.fetched = true
		*p = *result
	}
}

// A lookup is a Metadata request, which may also go to a broker that does not respond.
type lookup struct {
	meta kmsg.MetadataResponseTopic
	err  error
	done chan struct{}
}

// refresh starts or continues a lookup. It returns only errors that a retry cannot fix.
func (r *reader) refresh(ctx context.Context) error {
	if r.lookup == nil {
		l := &lookup{done: make(chan struct{})}
		r.lookup = l
		go func() {
			defer close(l.done)
			ctx, cancel := context.WithTimeout(ctx, r.timeout)
			defer cancel()
			l.meta, l.err = describe(ctx, r.client, r.Topic)
		}()
		timer, cancel := context.WithTimeout(ctx, roundWait)
		defer cancel()
		await(timer, l.done)
	}
	l := r.lookup
	select {
	case <-l.done:
		r.lookup = nil
	default:
		return nil
	}
	switch {
	case errors.Is(l.err, kerr.UnknownTopicOrPartition), l.err == nil && l.meta.TopicID != r.topicID:
		// A broker that has just started may not know the topic yet.
		if r.missing++; r.missing >= 4 {
			return fmt.Errorf("topic %s was deleted while the query was running", r.Topic)
		}
	case l.err == nil:
		r.missing = 0
		r.update(l.meta)
	}
	return nil
}
