package copier

import (
	"context"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// BacklogFetcher returns a function that has a backlog fetcher fetch readBytes of a standby's only partition, and returns
// the fetcher's buffer. The partition must not catch up.
func (c *Copier) BacklogFetcher(t *testing.T, standby mirror.Standby) func(context.Context) []byte {
	t.Helper()
	l := newLink(c, standby, nil)
	t.Cleanup(l.close)
	led, _ := c.ledPartitions()
	p := newPartition(led[standby.Name][0])
	found, err := l.lookUp(t.Context(), []*partition{p})
	if err == nil {
		p.fetchRoute = p.route
		_, err = p.fetchRoute.update(found.of(p.local.Name()), time.Now())
	}
	if err != nil {
		t.Fatal(err)
	}
	n := &fetcher{
		link:   l,
		source: l.sources[backlog],
		broker: p.fetchRoute.leader.ID,
		kind:   backlog,
		parts:  map[model.TopicPartition]*partition{p.local.Name(): p},
		queue:  []*partition{p},
	}
	n.setBusy(true)
	return func(ctx context.Context) []byte {
		n.fetchBytes = readBytes
		if err := n.fetchBacklog(ctx); err != nil {
			t.Fatal(err)
		}
		return n.buffer
	}
}

// Narrow makes a standby's only partition inherit holes while searches, and optionally other partitions' hole scans,
// have all their slots. It returns the reports before and after the partition has looked for its first hole.
func (c *Copier) Narrow(ctx context.Context, standby mirror.Standby, isBusy bool) (before, after Report) {
	l := newLink(c, standby, nil)
	for range maxSearches {
		l.searches <- struct{}{}
	}
	for isBusy && len(l.holeScans) < maxHoleScans {
		l.holeScans <- struct{}{}
	}
	led, _ := c.ledPartitions()
	p := l.setPartitions(led[standby.Name])[0]
	before = p.report(time.Now())
	l.scanForHoles(ctx, p)
	return before, p.report(time.Now())
}
