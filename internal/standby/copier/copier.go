// Package copier copies records from another cluster, the source of a standby, into the mirror partitions that this
// broker leads. A mirror partition has the same records at the same offsets as the source's partition.
//
// To the source, the copier is a consumer. In its own cluster it appends as the partition's leader, so the followers
// replicate the records as usual.
//
// A [Copier] has one link for each standby (link.go). A link has two fetchers for each broker of the source
// (fetcher.go), each with its own goroutine and connection. One goroutine at a time owns a partition. A partition that
// no fetcher owns is parked at the link, which looks up its leader in the source:
//
//	        its leader is known                      it has caught up
//	parked ─────────────────────▶ backlog fetcher ────────────────▶ tail fetcher (a fetch session)
//	(link) ◀─────────────────────                 ◀────────────────
//	       an error, in any fetcher                  it falls behind
//
// In each local leader epoch, and whenever the source seems to lack records, the backlog fetcher first compares the end
// of the log with the source (check.go). If the source has lost records, the mirror may be their only copy. So the
// copier does not truncate as a follower would: it stores a mirror.Stop in the metadata, and an operator decides. It
// discards a log only when the source's log start offset has passed the log's end.
//
// The copier has no files of its own. A new leader derives its state from the log, the metadata and the last
// checkpoint.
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

// A replica starts to lead some time after the metadata has changed, and no event announces that. So Run polls: after
// awaitLeadInterval while it waits for such a replica, and otherwise after reconcileInterval.
const (
	awaitLeadInterval = 100 * time.Millisecond
	reconcileInterval = 5 * time.Second
)

// Config holds the dependencies of a Copier.
type Config struct {
	Broker  *broker.Broker
	Codecs  *batch.Codecs
	Metrics *metric.Registry
	Log     *slog.Logger
	// Connect returns a new client of a standby's source. The given options override the client's usual options. The
	// client's dialer must include TLS, because buffer.go wraps the connections and needs their plain text.
	Connect func(mirror.Standby, ...kgo.Opt) (*kgo.Client, error)
	// Saved returns a partition's entry in the standby's last checkpoint, or false if there is none.
	Saved func(standby string, id model.TopicIDPartition) (Saved, bool)
}

// Saved is a partition's entry in the last checkpoint, which is the latest state of the source that the standby has
// copied completely.
type Saved struct {
	// End is the source's high watermark, read at Time or a little later.
	End  model.Offset
	Time time.Time
	// Position is an offset at or beyond End that the copy had reached, with the source's leader epoch of the records
	// before it. The epoch is fetch.NoEpoch if it is unknown.
	Position fetch.Position
	// NextEpoch is the mirror's first leader epoch after the checkpoint, or 0 if that is unknown.
	NextEpoch model.Epoch
}

// Copier copies the mirror partitions that a broker leads. Its methods are safe for concurrent use.
type Copier struct {
	cfg     Config
	changed wakeup.Signal
	copied  *prometheus.CounterVec
	// busyFetchers counts, for each kind, the fetchers of all links that have partitions. They share the kind's byte
	// budget.
	busyFetchers [fetcherKinds]atomic.Int32

	mu    sync.Mutex
	links map[string]*link // by the name of the standby; only Run changes it
	// suspended has the unfinished verifications that wait for the client's next request, by resume token.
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

// MetadataChanged makes Run read the broker's metadata again. It does not block.
func (c *Copier) MetadataChanged() { c.changed.Raise() }

// Run copies until ctx ends, and returns when all its goroutines have ended.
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

// A ledPartition is a mirror partition that this broker leads, with its state in the metadata.
type ledPartition struct {
	local  *broker.Partition
	epoch  model.Epoch
	topic  mirror.Topic
	stored mirror.Partition
}

// ledPartitions returns the mirror partitions that this broker leads, by standby. isComplete is false if the metadata
// makes the broker the leader of further partitions, whose replicas are not ready yet.
func (c *Copier) ledPartitions() (led map[string][]ledPartition, isComplete bool) {
	b := c.cfg.Broker
	img := b.Image()
	led = map[string][]ledPartition{}
	isComplete = true
	// mirror.OfTopic decodes JSON, so call it only once for each topic.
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

// reconcile starts and stops links so that each standby in led has a link, and gives each link its partitions.
func (c *Copier) reconcile(ctx context.Context, led map[string][]ledPartition, running *sync.WaitGroup) {
	img := c.cfg.Broker.Image()
	c.mu.Lock()
	defer c.mu.Unlock()

	// Stop the links that have nothing to copy. A link keeps its clients, so new client properties need a new link too.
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
		// The standby has been deleted since led was read from the metadata.
		if !found {
			continue
		}
		if c.links[name] == nil {
			linkCtx, cancel := context.WithCancel(ctx)
			l := newLink(c, standby, cancel)
			c.links[name] = l
			running.Go(func() { l.run(linkCtx) })
		}
		// A new leader first scans its log for holes, the offsets that the source had compacted away (inherit.go).
		// Start the scans here. The link's goroutine cannot, because it may be waiting for a source that hangs, and
		// that is when a failover needs their result.
		l := c.links[name]
		for _, p := range l.setPartitions(leads) {
			running.Go(func() { l.scanForHoles(ctx, p) })
		}
	}
}
