package broker

import (
	"context"
	"log/slog"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/readers"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/clock"
)

// Features such as replica repair and the trash are types of their own, so that a reader can tell from a type's fields
// what the feature can change. No feature holds a *Broker. This file has the dependencies that several features share,
// and the function that connects them all.

// env is the part of the broker that every feature embeds: its identity, its lifetime, and where to report.
type env struct {
	self   model.NodeID
	ctx    context.Context // canceled by Broker.Close
	tasks  *sync.WaitGroup // the goroutines that Broker.Close waits for
	logger *slog.Logger
	clock  *clock.Clock
	events *events
}

// metadataView is read-only access to the cluster's metadata and to the replicas on this node. No method takes a lock.
type metadataView interface {
	Image() *image.Image
	incomingImage() *image.Image
	TopicByID(id model.UUID) *Topic
	partition(tp model.TopicPartition) *Partition
	current(p *Partition) (*image.Partition, bool)
	reportsDirs() bool
}

// hostedReplica returns the local replica of a partition, or nil.
func hostedReplica(meta metadataView, tp model.TopicIDPartition) *Partition {
	if t := meta.TopicByID(tp.ID); t != nil {
		return t.Partition(tp.Partition)
	}
	return nil
}

// logOwner is for the features that rewrite a partition's log. replaced and reapplyRole take Broker.applying, so
// their callers must not hold it.
type logOwner interface {
	logOptions(p *Partition, part *image.Partition) storage.LogOptions
	replaced(p *Partition)
	reapplyRole(p *Partition)
}

// peerCaller sends Kafka requests to other brokers.
type peerCaller interface {
	serves(node model.NodeID) bool
	call(node model.NodeID, req kmsg.Request) (kmsg.Response, error)
}

// wireFeatures builds the features, each after the features that it uses. It starts no goroutine.
func (b *Broker) wireFeatures() {
	shared := env{
		self:   b.cfg.NodeID,
		ctx:    b.ctx,
		tasks:  &b.tasks,
		logger: b.cfg.Log,
		clock:  b.cfg.Clock,
		events: &b.events,
	}
	b.tiering = tiering{ctx: b.ctx, image: b.Image}
	b.preparer = &preparer{env: shared, applying: &b.applying, reapplyRole: b.reapplyRole}
	b.txnRecovery = &txnRecovery{
		env:      shared,
		meta:     b,
		logs:     b,
		preparer: b.preparer,
		tiering:  &b.tiering,
		outcomes: outcomeQueries{env: shared, cluster: b},
	}
	b.tails = &tailGuard{
		env:   shared,
		meta:  b,
		host:  b,
		slots: make(chan struct{}, tailsAtOnce),
		cases: make(map[*Partition]tailCase),
	}
	b.yielder = &yielder{
		env:           shared,
		meta:          b,
		eligible:      b.isrs.eligible,
		askController: b.askController,
		peer:          b.Peer,
		preparer:      b.preparer,
		comparisons:   make(map[*Partition]*preparation),
		ending:        make(map[leadership]bool),
		staying:       make(map[leadership]bool),
	}
	b.txnRecovery.beforeMarkers = b.yielder.compareAgain
	b.repairer = &repairer{
		env:         shared,
		meta:        b,
		logs:        b,
		host:        b,
		peers:       &b.peers,
		tiering:     &b.tiering,
		txnRecovery: b.txnRecovery,
		tails:       b.tails,
		yielder:     b.yielder,
		slots:       make(chan struct{}, repairsAtOnce),
	}
	b.rewinder = &rewinder{
		env:      shared,
		meta:     b,
		host:     b,
		peers:    &b.peers,
		preparer: b.preparer,
		dirs:     newDirRewinds(b.cfg.LogDirs),
	}
	b.sealer = &sealer{
		env:          shared,
		preparer:     b.preparer,
		txnRecovery:  b.txnRecovery,
		changeMirror: b.ChangeMirror,
		dirs:         b.rewinder.dirs,
	}
	b.trash = &Trash{env: shared, meta: b, host: b, logDirs: b.cfg.LogDirs}
	b.lag = &LagMeter{
		env:         shared,
		meta:        b,
		offsets:     b,
		peer:        func(node model.NodeID) kmsg.Requestor { return b.peerOn(b.peers.lookups, node) },
		addProgress: b.cfg.AddGroupProgress,
		metrics:     b.cfg.Metrics,
		codecs:      b.cfg.Codecs,
	}
	b.retainer = &Retainer{
		env:         shared,
		meta:        b,
		settings:    b.Settings,
		readers:     readers.New(readersHost{b}, b.cfg.AwaitsJobs),
		firstUnread: b.lag.firstUnread,
	}
}

// ServeFeatures adds the operations with which the features of other brokers query this broker.
func (b *Broker) ServeFeatures(table *operation.Table) {
	b.retainer.readers.Serve(table)
	operation.Handle(table, outcomesOperation, acl.ClusterAction, b.txnRecovery.outcomes.serve)
	operation.Handle(table, skipsOperation, acl.ClusterAction, b.repairer.serveSkips)
	operation.Handle(table, compareOperation, acl.ClusterAction, b.tails.serveCompare)
	operation.Handle(table, tailOperation, acl.ClusterAction, b.yielder.serveTail)
	operation.Handle(table, rewindableOperation, acl.ClusterAction, b.rewinder.serveRewindable)
	operation.Handle(table, unreadOperation, acl.ClusterAction, b.lag.serveUnread)
	operation.Handle(table, listArrivalsOperation, acl.ClusterAction, b.serveListArrivals)
	operation.Handle(table, adoptArrivalsOperation, acl.ClusterAction, b.serveAdoptArrivals)
}

// Trash returns the feature that keeps the logs of deleted topics.
func (b *Broker) Trash() *Trash { return b.trash }

// Lag returns the feature that computes the lag of groups.
func (b *Broker) Lag() *LagMeter { return b.lag }

// Retainer returns the feature that makes retention wait for readers.
func (b *Broker) Retainer() *Retainer { return b.retainer }

// Readers returns the broker's view of the cluster's sinks, views and share groups.
func (b *Broker) Readers() *readers.Tracker { return b.retainer.readers }
