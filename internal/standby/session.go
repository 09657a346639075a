package standby

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/standby/copier"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

const (
	// metricsPart names the metrics of a session in the node's registry.
	metricsPart = "standby"
	// firstPoll and lastPoll bound the pause between two checks of something that no event announces.
	firstPoll = 10 * time.Millisecond
	lastPoll  = time.Second
)

// A session has the parts that every broker runs while the cluster has a standby: the store that follows the
// checkpoints, the copier for the mirror partitions that the broker leads, and a client of its own cluster.
//
// Most clusters have no standby, and should have neither these goroutines nor the topic __ottla_standby. So the Service
// opens a session when the first standby appears in the metadata, and closes it when the last is deleted. Operations
// wait for it with awaitSession.
type session struct {
	store   *checkpoint.Store
	copier  *copier.Copier
	local   *kgo.Client
	changed wakeup.Signal // the metadata has changed

	// mu also orders the calls of SetRewindLimit, so that the latest limit wins.
	mu sync.Mutex
	// holds has, by standby, the offsets beyond which the replicas must not compact or upload, because the coordinator
	// is about to save a checkpoint there (pollRequest.Holds).
	holds map[string]map[model.TopicIDPartition]model.Offset
	// appliers has an applier for each standby whose offsets this broker has committed since it became the coordinator.
	appliers map[string]*checkpoint.Applier
}

// runSession opens a session, and runs it until ctx ends.
func (s *Service) runSession(ctx context.Context) {
	local, err := s.connectLocally()
	if err != nil {
		s.sessionError.Store(&err)
		return
	}
	defer local.Close()
	// Read the checkpoints before the copier starts, because it validates each log against the last checkpoint.
	store := s.openStore(ctx)
	if store == nil {
		return
	}
	defer store.Close()
	current := &session{
		store:    store,
		local:    local,
		changed:  wakeup.New(),
		holds:    map[string]map[model.TopicIDPartition]model.Offset{},
		appliers: map[string]*checkpoint.Applier{},
	}
	// The copier's metrics are removed with the session, so that a later session can register them again.
	defer s.cfg.Node.Metrics().RemovePart(metricsPart)
	current.copier = copier.New(copier.Config{
		Broker:  s.broker,
		Codecs:  s.cfg.Node.Codecs(),
		Metrics: s.cfg.Node.Metrics().NewPart(metricsPart),
		Log:     s.cfg.Log,
		Connect: s.connect,
		Saved:   current.saved,
	})
	s.session.Store(current)
	defer s.session.Store(nil)
	defer startTask(ctx, func(ctx context.Context) { current.copier.Run(ctx) }).stop()
	s.followCheckpoints(ctx, current)
}

// openStore returns a store that has read all checkpoints, or nil if ctx has ended.
func (s *Service) openStore(ctx context.Context) *checkpoint.Store {
	defer s.sessionError.Store(nil)
	failures := problemLog{log: s.cfg.Log, message: "cannot read the checkpoints of standbys"}
	for range retry.Doubling(10*firstPoll, lastPoll).Loop(ctx) {
		store, err := checkpoint.OpenStore(ctx, s.localOptions(), s.cfg.Log)
		if err == nil {
			return store
		}
		s.sessionError.Store(&err)
		failures.note(ctx, err)
	}
	return nil
}

// awaitSession waits for the session of a cluster that has a standby.
func (s *Service) awaitSession(ctx context.Context) (*session, error) {
	for range retry.Doubling(firstPoll, 10*firstPoll).Loop(ctx) {
		if current := s.session.Load(); current != nil {
			return current, nil
		}
	}
	return nil, operation.Errorf(kerr.CoordinatorLoadInProgress, "%s", s.whyNoSession())
}

func (s *Service) whyNoSession() string {
	why := fmt.Sprintf("broker %d has not read the topic %s yet", s.broker.NodeID(), model.StandbyTopic)
	if err := s.sessionError.Load(); err != nil {
		why += ": " + (*err).Error()
	}
	return why
}

// applier returns the object that commits the group offsets of a standby's checkpoints in this cluster.
func (s *session) applier(standby string) *checkpoint.Applier {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.appliers[standby] == nil {
		s.appliers[standby] = checkpoint.NewApplier(s.local, s.store.Ledger(standby))
	}
	return s.appliers[standby]
}

// forgetApplier drops a standby's applier. An applier caches which offsets the standby has written, and another
// coordinator may write more.
func (s *session) forgetApplier(standby string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.appliers, standby)
}

// saved implements copier.Config.Saved.
func (s *session) saved(standby string, id model.TopicIDPartition) (copier.Saved, bool) {
	last := s.store.Last(standby)
	p, found := entryOf(last, id)
	if !found {
		return copier.Saved{}, false
	}
	// A checkpoint can carry a stopped topic's entries over from an earlier checkpoint, so the time depends on the
	// topic.
	return copier.Saved{Time: last.TimeOf(id.ID), End: p.End, Position: p.Position, NextEpoch: p.NextEpoch}, true
}

// entryOf returns a partition's entry in a checkpoint. cp may be nil. Callers look up partition 0 to learn whether a
// checkpoint has a topic.
func entryOf(cp *checkpoint.Checkpoint, id model.TopicIDPartition) (_ checkpoint.Partition, found bool) {
	if cp == nil {
		return checkpoint.Partition{}, false
	}
	p, found := cp.Partitions[id]
	return p, found
}

// localOptions returns the options of a client of this cluster.
func (s *Service) localOptions() []kgo.Opt {
	return slices.Concat(s.cfg.Local, []kgo.Opt{kgo.ClientID(clientID), kgo.MetadataMinAge(metadataMinAge)})
}

// connectLocally returns a client of this cluster whose client ID names this broker. By that ID, group coordinators
// reject its offset commits once another broker coordinates standbys.
func (s *Service) connectLocally() (*kgo.Client, error) {
	writer := kgo.ClientID(mirror.WriterID(s.broker.NodeID()))
	return kgo.NewClient(append(s.localOptions(), writer, client.RefreshOnFailure())...)
}

// A problemLog logs the failures of repeated work, once they need an operator or have outlasted the restart of a broker
// in either cluster. It skips an error that equals the previous error, so that a long outage is logged once.
type problemLog struct {
	log     *slog.Logger
	message string
	outage  statetopic.Outage
	last    string
}

// note takes the result of an attempt. It ignores an attempt that was canceled.
func (l *problemLog) note(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	l.outage.Note(err)
	err = l.outage.Err()
	text := textOf(err)
	if text == l.last {
		return
	}
	// A success clears last, so the same error is logged again if it returns.
	l.last = text
	if err != nil {
		l.log.Warn(l.message, "error", err)
	}
}

func textOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
