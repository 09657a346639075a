package registry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/follower"
	"ottla.dev/ottla/internal/kafka/model"
)

// refreshTimeout is how long a request that changes nothing waits for the cluster.
const refreshTimeout = 5 * time.Second

// A store follows the topic and appends to it.
type store struct {
	settings
	options   []kgo.Opt
	log       *slog.Logger
	clusterID string
	follower  *follower.Follower
	running   context.Context // ends when the store closes
	stop      context.CancelFunc

	mu    sync.RWMutex // never held during a parse or a compatibility check; see snapshot
	state *state
	// offsets has the offset of each record that compaction must keep, by key.
	offsets map[string]int64
	// assigned is what the ID topic had before the state was last synchronized. The state falls short
	// of it only if the schema topic has lost records.
	assigned highestIDs

	turn   chan struct{} // a lock on writer and ids
	writer *kgo.Client   // nil, or the client that last held the transactional ID
	ids    *idTopic
}

// ifMissing is what openStore does if the schema topic does not exist.
type ifMissing int

const (
	createTopic ifMissing = iota
	reportTopic           // fail with errNoTopic
)

var errNoTopic = errors.New("the topic does not exist")

func openStore(
	ctx context.Context, set settings, options []kgo.Opt, log *slog.Logger, missing ifMissing,
) (_ *store, err error) {
	s := &store{
		settings: set,
		log:      log,
		state:    newState(set.level),
		offsets:  map[string]int64{},
		assigned: highestIDs{},
		options: slices.Concat(
			[]kgo.Opt{kgo.SeedBrokers(set.servers...), kgo.ClientID("ottla-registry")},
			options,
			[]kgo.Opt{
				kgo.DefaultProduceTopic(set.topic),
				kgo.RecordPartitioner(kgo.ManualPartitioner()),
				kgo.ProducerLinger(0),
				kgo.ProducerBatchMaxBytes(int32(set.maxBytes) + 1024), kgo.MetadataMinAge(100 * time.Millisecond),
			},
		),
		turn: make(chan struct{}, 1),
	}
	s.ids = &idTopic{name: model.RegistryIDsPrefix + set.topic, options: s.options, log: log}
	admin, err := s.client()
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	ctx, cancel := context.WithTimeout(ctx, set.initTimeout)
	defer cancel()
	if err := retry(ctx, func() error { return s.prepareTopic(ctx, kadm.NewClient(admin), missing) }); err != nil {
		return nil, err
	}
	s.follower, err = follower.Start(follower.Config{
		Topic:   set.topic,
		Options: s.options,
		Apply:   s.apply,
		Retrying: func(err error) {
			log.Warn("cannot read the schema topic; retrying", "topic", set.topic, "error", err)
		},
	})
	if err != nil {
		return nil, err
	}
	s.running, s.stop = context.WithCancel(context.Background())
	if err := retry(ctx, func() error { return s.syncBoth(ctx, fetch.ReadCommitted) }); err != nil {
		return nil, errors.Join(err, s.close(context.WithoutCancel(ctx)))
	}
	return s, nil
}

func (s *store) client(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(slices.Concat(s.options, options)...)
}

// permanent marks an error that another attempt would repeat.
type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

func isPermanent(err error) bool {
	if errors.As(err, new(*follower.LostError)) || errors.Is(err, follower.ErrClosed) || fetch.IsCorrupt(err) {
		return true
	}
	return errors.As(err, new(permanent)) || errors.As(err, new(*apiError)) || slices.ContainsFunc([]error{
		kerr.TopicAuthorizationFailed, kerr.TransactionalIDAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.SaslAuthenticationFailed, kerr.MessageTooLarge, kerr.InvalidTopicException, kerr.PolicyViolation,
	}, func(e error) bool { return errors.Is(err, e) })
}

// retry repeats try with random back-off, so that instances that fence each other make progress.
func retry(ctx context.Context, try func() error) error {
	var last error
	for limit := 20 * time.Millisecond; ; limit = min(2*limit, time.Second) {
		err := try()
		if err == nil || isPermanent(err) {
			return err
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w; last error: %w", context.Cause(ctx), last)
		case <-time.After(rand.N(limit)): //nolint:gosec // jitter
		}
	}
}

func (s *store) prepareTopic(ctx context.Context, admin *kadm.Client, missing ifMissing) error {
	meta, err := admin.Metadata(ctx, s.topic)
	if err != nil {
		return err
	}
	s.clusterID = meta.Cluster
	topic := meta.Topics[s.topic]
	replicas := min(s.replicas, len(meta.Brokers))
	// Changes need both topics, so the ID topic must not be the less available one.
	s.ids.replicas = int16(max(replicas, topic.Partitions.NumReplicas()))
	if errors.Is(topic.Err, kerr.UnknownTopicOrPartition) {
		if missing == reportTopic {
			return permanent{errNoTopic}
		}
		_, err := admin.CreateTopic(
			ctx, 1, int16(replicas), map[string]*string{"cleanup.policy": new("compact")}, s.topic,
		)
		if err == nil {
			s.log.Info("created the schema topic", "topic", s.topic, "replication_factor", replicas)
		}
		return err
	}
	if topic.Err != nil {
		return topic.Err
	}
	if n := len(topic.Partitions); n != 1 {
		return permanent{fmt.Errorf("it has %d partitions and must have one", n)}
	}
	if s.skipValidation {
		return nil
	}
	all, err := admin.DescribeTopicConfigs(ctx, s.topic)
	if err != nil {
		return err
	}
	configs, err := all.On(s.topic, nil)
	for _, c := range configs.Configs {
		if c.Key == "cleanup.policy" && c.MaybeValue() != "compact" {
			return permanent{
				fmt.Errorf("cleanup.policy is %s, so retention would delete schemas; set it to compact",
					c.MaybeValue()),
			}
		}
	}
	return errors.Join(err, configs.Err)
}

func (s *store) apply(records []*kgo.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state.readers.Load() > 0 {
		s.state = s.state.clone()
	}
	for _, r := range records {
		if len(r.Value) > 0 {
			s.offsets[string(r.Key)] = r.Offset
		} else {
			delete(s.offsets, string(r.Key))
		}
		if err := s.state.apply(r.Key, r.Value); err != nil {
			s.log.Warn("skipping an invalid record of the schema topic",
				"topic", s.topic, "offset", r.Offset, "error", err)
		}
	}
}

// detached reports whether the store has stopped following its topic because that has lost records. Its
// state then never changes again, and may be read without mu.
func (s *store) detached() bool { return errors.As(s.follower.Err(), new(*follower.LostError)) }

// catchUp waits until the state has every change that any instance has acknowledged.
func (s *store) catchUp(ctx context.Context) error {
	return retry(ctx, func() error { return s.follower.Sync(ctx, fetch.ReadCommitted) })
}

// syncBoth reads the ID topic and then the schema topic to their ends. In this order, a concurrent
// registration cannot look like a loss. The caller holds turn.
func (s *store) syncBoth(ctx context.Context, isolation fetch.Isolation) error {
	assigned, err := s.ids.read(ctx, isolation)
	if err != nil {
		return err
	}
	if err := s.follower.Sync(ctx, isolation); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.assigned = maps.Clone(s.assigned) // snapshots share it
	s.assigned.raise(assigned)
	return nil
}

// refresh is catchUp for a request that can use an outdated state rather than wait for long.
func (s *store) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, min(refreshTimeout, s.timeout))
	defer cancel()
	return s.catchUp(ctx)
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
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	defer context.AfterFunc(s.running, cancel)()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := s.running.Err(); err != nil { // close may have had its turn, and would not close new clients
		return nil, err
	}
	err = retry(ctx, func() (err error) {
		response, err = s.attempt(ctx, d)
		if err != nil && !errors.As(err, new(*apiError)) {
			s.dropWriter()
		}
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			s.ids.close() // the next change checks again whether the ACLs allow the ID topic
		}
		return err
	})
	return response, err
}

func (s *store) dropWriter() {
	if s.writer != nil {
		s.writer.Close()
		s.writer = nil
	}
}

// attempt holds the transactional ID from before it reads until it commits. A client is never used
// after an error, because it could take the ID back without reading again.
func (s *store) attempt(ctx context.Context, d decision) (_ any, err error) {
	if s.writer == nil {
		s.writer, err = s.client(kgo.TransactionalID("ottla-registry-"+s.topic), kgo.TransactionTimeout(30*time.Second))
		if err != nil {
			return nil, permanent{err}
		}
	}
	writer := s.writer
	defer context.AfterFunc(ctx, writer.Close)() // a produce request in flight ignores ctx
	if _, _, err := writer.ProducerID(ctx); err != nil {
		return nil, fmt.Errorf("initializing the transactional ID ottla-registry-%s: %w", s.topic, err)
	}
	if err := s.syncBoth(ctx, fetch.ReadUncommitted); err != nil {
		return nil, err
	}
	response, records, err := s.decide(d)
	if err != nil {
		return nil, err
	}
	all := slices.Concat(records, s.ids.records(s.highestAfter(records)))
	if len(all) == 0 {
		return response, nil
	}
	for _, r := range records {
		if n := len(r.Key) + len(r.Value); n > s.maxBytes {
			return nil, fail(
				codeTooLarge,
				"Schema too large: its record has %d bytes, and kafkastore.max.request.size is %d",
				n,
				s.maxBytes,
			)
		}
	}
	if err := writer.BeginTransaction(); err != nil {
		return nil, err
	}
	if err := writer.ProduceSync(ctx, all...).FirstErr(); err != nil {
		return nil, err
	}
	if err := client.Commit(ctx, writer); err != nil {
		return nil, err
	}
	if len(records) == 0 {
		return response, nil
	}
	return response, s.follower.Await(ctx, 0, records[len(records)-1].Offset+1)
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
	select {
	case s.turn <- struct{}{}:
		s.dropWriter()
		s.ids.close()
		<-s.turn
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
