// Package copier copies partitions of a standby's source into the mirror partitions that this broker leads.
//
// It is a consumer of the source and an ordinary leader at home. Each standby has a link to its source. A link has two
// fetchers to each source broker, and each fetcher has a goroutine and a connection. A partition belongs to one goroutine at
// a time:
//
//	         its leader is known               it has caught up
//	 parked ─────────────────────▶ backlog fetcher ────────────────▶ tail fetcher (a fetch session)
//	(link)  ◀─────────────────────              ◀────────────────
//	         an error, in any fetcher               it falls behind
//
// In each local leader epoch, and whenever the source seems to lack records, the backlog fetcher first compares the end of
// the log with the source. The copier keeps no state of its own: what it cannot repair becomes a mirror.Stop in the
// metadata. It discards a log only after the source has deleted all its offsets, and later ones.
package copier

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// A replica starts to lead some time after the metadata has changed, and nothing announces that.
const (
	awaitLeadInterval = 100 * time.Millisecond
	reconcileInterval = 5 * time.Second
)

// Config has what a Copier needs.
type Config struct {
	Broker  *broker.Broker
	Codecs  *batch.Codecs
	Metrics *metric.Registry
	Log     *slog.Logger
	// Connect returns a new client of a standby's source, with further options that override its own. Its dialer must
	// include TLS.
	Connect func(mirror.Standby, ...kgo.Opt) (*kgo.Client, error)
	// Saved reports false if the last checkpoint lacks a partition.
	Saved func(standby string, id model.TopicIDPartition) (Saved, bool)
}

// Saved is what the last checkpoint has about a partition.
type Saved struct {
	// End is where the source's log ended at Time, or later.
	End  model.Offset
	Time time.Time
	// Position is the source's position at End or beyond. Its epoch is fetch.NoEpoch if that is unknown.
	Position fetch.Position
	// NextEpoch is the mirror's first leader epoch after the checkpoint, or 0 if that is unknown.
	NextEpoch model.Epoch
}

// Copier copies the mirror partitions that a broker leads. Its methods are safe for concurrent use.
type Copier struct {
	cfg     Config
	changed wakeup.Signal
	copied  *prometheus.CounterVec
	// busyFetchers counts the fetchers of each kind that have partitions, and so share its byte budget.
	busyFetchers [fetcherKinds]atomic.Int32

	mu    sync.Mutex
	links map[string]*link // by the name of the standby; only Run changes it
	// suspended has the verifiers that wait for their next request, by token.
	suspended map[string]*verifier
}

// New returns a copier that does nothing until Run is called.
func New(cfg Config) *Copier {
	return &Copier{
		cfg:     cfg,
		changed: wakeup.New(),
		copied: cfg.Metrics.Counter("ottla_standby_copied_bytes_total",
			"Bytes of record batches that this broker has copied from the source of a standby.", "standby"),
		links:     map[string]*link{},
		suspended: map[string]*verifier{},
	}
}

// MetadataChanged makes Run look at the broker's image. It does not block.
func (c *Copier) MetadataChanged() { c.changed.Raise() }

// Run copies until ctx ends, and returns when all its goroutines have.
func (c *Copier) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	pause := awaitLeadInterval
	for ctx.Err() == nil {
		led, isComplete := c.ledPartitions()
		c.reconcile(ctx, led, &running)
		if isComplete {
			c.changed.Await(ctx, reconcileInterval)
			pause = awaitLeadInterval
		} else {
			c.changed.Await(ctx, pause)
			pause = min(pause+pause/4, time.Second) // a replica may stay offline
		}
	}
}

// A lead is a mirror partition that this broker leads, as the metadata has it.
type ledPartition struct {
	local  *broker.Partition
	epoch  model.Epoch
	topic  mirror.Topic
	stored mirror.Partition
}

// ledPartitions returns the leads by standby. isComplete is false if the metadata has more, which are not ready yet.
func (c *Copier) ledPartitions() (led map[string][]ledPartition, isComplete bool) {
	b := c.cfg.Broker
	img := b.Image()
	led = map[string][]ledPartition{}
	isComplete = true
	topics := map[model.UUID]mirror.Topic{}
	for id, described := range img.PartitionsOn(b.NodeID()) {
		topic, known := topics[id.ID]
		if !known {
			topic = mirror.OfTopic(img, id.ID)
			topics[id.ID] = topic
		}
		if topic.State != mirror.Mirroring || described.Leader != b.NodeID() {
			continue
		}
		local := c.leading(id, described)
		if local == nil {
			isComplete = false
			continue
		}
		l := ledPartition{local: local, epoch: described.LeaderEpoch, topic: topic, stored: mirror.OfPartition(img, id)}
		led[topic.Standby] = append(led[topic.Standby], l)
	}
	return led, isComplete
}

// leading returns the replica of a partition if it leads in the described epoch, or else nil.
func (c *Copier) leading(id model.TopicIDPartition, described *image.Partition) *broker.Partition {
	topic := c.cfg.Broker.TopicByID(id.ID)
	if topic == nil {
		return nil
	}
	local := topic.Partition(id.Partition)
	if local == nil {
		return nil
	}
	if _, err := local.Lead(described.LeaderEpoch); err != nil {
		return nil
	}
	return local
}

// reconcile gives each standby with leads a link that has them.
func (c *Copier) reconcile(ctx context.Context, led map[string][]ledPartition, running *sync.WaitGroup) {
	img := c.cfg.Broker.Image()
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, l := range c.links {
		now, _ := mirror.Find(img, name)
		isSameSource := now.SourceID == l.standby.SourceID && maps.Equal(now.Client, l.standby.Client)
		if len(led[name]) == 0 || !isSameSource {
			l.cancel()
			delete(c.links, name)
		}
	}
	for name, leads := range led {
		standby, found := mirror.Find(img, name)
		if !found {
			continue
		}
		if c.links[name] == nil {
			linkCtx, cancel := context.WithCancel(ctx)
			l := newLink(c, standby, cancel)
			c.links[name] = l
			running.Go(func() { l.run(linkCtx) })
		}
		// The link's goroutine cannot start this work, because it may be waiting for a source that hangs.
		l := c.links[name]
		for _, p := range l.setPartitions(leads) {
			running.Go(func() { l.scanForHoles(ctx, p) })
		}
	}
}
