package registry

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	// refreshTimeout is how long a request that changes nothing waits for the cluster.
	refreshTimeout     = 5 * time.Second
	transactionTimeout = 30 * time.Second
	// batchOverhead is what a batch needs in addition to its largest record.
	batchOverhead = 1024
)

// A store has the state of the schema topic, and changes it.
type store struct {
	settings
	log       *slog.Logger
	clusterID string
	follower  *statetopic.Follower
	writer    *statetopic.Writer
	ids       *idTopic
	admin     *kgo.Client
	running   context.Context // ends when the store closes
	stop      context.CancelFunc
	growing   sync.WaitGroup

	mu         sync.RWMutex // never held during a request's parse or compatibility check; see snapshot
	state      *state
	collisions *collisionFilter
	// assigned is what the ID topic had before the state was last synchronized. The state falls short
	// of it only if the schema topic has lost records.
	assigned highestIDs
}

// A preparation is statetopic.Prepare, which creates a missing topic, or statetopic.Check.
type preparation func(context.Context, *kgo.Client, statetopic.Spec) (statetopic.Info, error)

func (r *Registry) openStore(ctx context.Context, prepare preparation) (*store, error) {
	ctx, cancel := context.WithTimeout(ctx, r.settings.initTimeout)
	defer cancel()
	options := slices.Concat(
		[]kgo.Opt{kgo.SeedBrokers(r.settings.servers...), kgo.ClientID("ottla-registry")},
		r.options,
		[]kgo.Opt{kgo.MetadataMinAge(100 * time.Millisecond)},
	)
	admin, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	spec := statetopic.Spec{
		Name:          r.settings.topic,
		Ordered:       true,
		AnyPolicy:     r.settings.skipValidation,
		Replicas:      int16(r.settings.replicas),
		Flexible:      true, // a file that was written for three brokers has always worked on a single node
		Transactional: true,
		Log:           r.log,
		Waiting:       r.waiting,
	}
	var topic statetopic.Info
	err = statetopic.Retry(ctx, func() (err error) {
		topic, err = prepare(ctx, admin, spec)
		return err
	})
	if err != nil {
		admin.Close()
		return nil, err
	}

	s, err := followStore(r.settings, topic, admin, options, r.log)
	if err != nil {
		admin.Close()
		return nil, err
	}
	if err := statetopic.Retry(ctx, func() error { return s.syncBoth(ctx, fetch.ReadCommitted) }); err != nil {
		return nil, errors.Join(err, s.close(context.WithoutCancel(ctx)))
	}
	if topic.Created && topic.Replicas < s.replicas {
		s.log.Warn("the cluster is configured for fewer replicas than kafkastore.topic.replication.factor; "+
			"adding them as brokers join", "topic", s.topic, "replicas", topic.Replicas)
		s.growing.Go(func() { statetopic.Grow(s.running, options, s.log, s.replicas, s.topic, s.ids.name) })
	}
	return s, nil
}

func followStore(
	set settings, topic statetopic.Info, admin *kgo.Client, options []kgo.Opt, log *slog.Logger,
) (_ *store, err error) {
	s := &store{
		settings:   set,
		log:        log,
		clusterID:  topic.ClusterID,
		admin:      admin,
		state:      newState(set.level),
		collisions: newCollisionFilter(),
		assigned:   highestIDs{},
	}
	wanted := cmp.Or(set.replicas, statetopic.UsualReplicas)
	s.ids = &idTopic{
		name:     model.RegistryIDsPrefix + set.topic,
		replicas: int16(max(wanted, topic.Replicas)), // changes need both topics, so it must be as available
		options:  options,
		log:      log,
	}
	s.follower, err = statetopic.Follow(statetopic.Config{
		Topic:   set.topic,
		Options: options,
		Apply:   s.apply,
		Writes:  set.readOnly == nil,
		Log:     log,
	})
	if err != nil {
		return nil, err
	}
	s.writer = s.follower.NewWriter(statetopic.WriterConfig{
		TransactionalID: "ottla-registry-" + set.topic,
		Timeout:         transactionTimeout,
		Options:         []kgo.Opt{kgo.ProducerBatchMaxBytes(int32(set.maxBytes) + batchOverhead)},
		Sync:            s.syncBoth,
	})
	s.running, s.stop = context.WithCancel(context.Background())
	return s, nil
}

func (s *store) apply(records []*kgo.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unshareLocked()
	for _, r := range records {
		if statetopic.IsMark(r) {
			continue
		}
		if err := s.state.applyFiltered(s.collisions, r); err != nil {
			s.log.Warn("skipping an invalid record of the schema topic",
				"topic", s.topic, "offset", r.Offset, "error", err)
		}
	}
}

// unshareLocked lets the state be changed without an effect on the snapshots.
func (s *store) unshareLocked() {
	if s.state.readers.Load() > 0 {
		s.state = s.state.clone()
	}
}

// detached reports whether the store has stopped following its topic because that has lost records. Its
// state then never changes again, and may be read without mu.
func (s *store) detached() bool { return statetopic.IsLost(s.follower.Err()) }

// syncBoth reads the ID topic and then the schema topic to their ends. In this order, a concurrent
// registration cannot look like a loss. Only openStore and the writer call it.
func (s *store) syncBoth(ctx context.Context, isolation fetch.Isolation) error {
	if s.readOnly != nil { // it assigns no ID
		return s.follower.Sync(ctx, isolation)
	}
	assigned, err := s.ids.read(ctx, isolation)
	if err != nil {
		return err
	}
	if err := s.follower.Sync(ctx, isolation); err != nil {
		return err
	}
	// A failover raises the first ID while a registry that imports the source's schemas keeps running.
	firstID, err := fetch.FirstSchemaID(ctx, s.admin)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.assigned = maps.Clone(s.assigned) // snapshots share it
	s.assigned.raise(assigned)
	if firstID > s.state.firstID && !s.detached() {
		s.unshareLocked()
		s.state.firstID = firstID
	}
	return nil
}

// refresh waits until the state has every change that any instance has acknowledged. It is for a request that
// can use an outdated state rather than wait for long.
func (s *store) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, min(refreshTimeout, s.timeout))
	defer cancel()
	return statetopic.Retry(ctx, func() error { return s.follower.Sync(ctx, fetch.ReadCommitted) })
}

// verify is refresh, and also detaches the store if records of its state have been removed.
func (s *store) verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, min(refreshTimeout, s.timeout))
	defer cancel()
	return statetopic.Retry(ctx, func() error { return s.follower.Verify(ctx) })
}

// A snapshot is the state at one moment. It does not change until it is released.
type snapshot struct {
	*state
	assigned highestIDs
	loss     error // see store.loss
}

// snapshot lets a request take its time without a lock. With one, a slow parse would block the reader of the
// topic, and that would block all other requests. Instead, the reader copies a state that is in use.
func (s *store) snapshot() snapshot {
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.state.readers.Add(1)
	return snapshot{state: s.state, assigned: s.assigned, loss: s.lossLocked()}
}

func (s snapshot) release() { s.readers.Add(-1) }

// A decision computes a response, and the records that must be committed before it is sent.
type decision func(snapshot) (response any, records []*kgo.Record, err error)

func (s *store) decide(d decision) (any, []*kgo.Record, error) {
	current := s.snapshot()
	defer current.release()
	return d(current)
}

// update commits a decision. It may evaluate the decision several times.
func (s *store) update(ctx context.Context, d decision) (response any, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	defer context.AfterFunc(s.running, cancel)()
	// Most registrations change nothing. They need not fence another instance, and they succeed
	// while the cluster is unreachable.
	stale := s.refresh(ctx)
	response, records, err := s.decide(d)
	if err == nil && len(records) == 0 || err != nil && stale == nil {
		return response, err
	}
	if errors.As(err, new(lossError)) { // taking the transactional ID would fence an instance that restores the topic
		return nil, err
	}
	return s.commit(ctx, d)
}

// commit is update for a decision that is known to need the transactional ID.
func (s *store) commit(ctx context.Context, d decision) (response any, err error) {
	if err := s.checkWritable(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	defer context.AfterFunc(s.running, cancel)()
	err = s.writer.Update(ctx, func() (records []*kgo.Record, err error) {
		response, records, err = s.decide(d)
		if err != nil {
			return nil, err
		}
		for _, r := range records {
			if n := len(r.Key) + len(r.Value); n > s.maxBytes {
				return nil, fail(codeTooLarge,
					"Schema too large: its record has %d bytes, and kafkastore.max.request.size is %d", n, s.maxBytes)
			}
		}
		return slices.Concat(records, s.ids.records(s.highestAfter(records))), nil
	})
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		s.ids.doubted.Store(true)
	}
	return response, err
}

// highestAfter returns the highest IDs that the topic will have with some more records.
func (s *store) highestAfter(records []*kgo.Record) highestIDs {
	added := newState(s.level)
	for _, r := range records {
		_ = added.apply(r.Key, r.Value) // the reader of the topic skips an invalid record too
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	added.highestID.raise(s.state.highestID)
	return added.highestID
}

func (s *store) close(ctx context.Context) error {
	s.stop()
	s.follower.Close()
	s.admin.Close()
	s.growing.Wait()
	if err := s.writer.Close(ctx); err != nil {
		return err
	}
	s.ids.close()
	return nil
}
