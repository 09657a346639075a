package migrator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"sync"
	"time"

	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/retry"
)

// Config configures a Migrator.
type Config struct {
	Files   Files
	NewRand func() *mathrand.Rand
	Log     *slog.Logger

	// The functions below are called only after the host has opened its directories, which is later than Find.

	Identity func() Identity
	Client   func() Client
	// OpenGuest starts the controller for a stage. It may use rand only until it returns.
	OpenGuest func(ctx context.Context, stage migrate.Stage, rand *mathrand.Rand) (*Guest, error)
}

// A Guest is the running controller of one stage. It has a Quorum, a Witness, or neither while its log is sealed.
type Guest struct {
	Quorum      *quorum.Quorum
	Witness     *quorum.Witness
	KafkaVoters func() []quorum.Voter // of the quorum that the Witness follows
	Failed      <-chan error
	Close       func() error
}

// A Migrator moves one controller through the stages of a migration.
type Migrator struct {
	cfg   Config
	files Files

	leaving    bool           // `ottla migrate back` runs this controller to release it to Kafka
	rand       *mathrand.Rand // owned by run
	operations operation.Table
	wake       chan struct{} // capacity 1; another voter has started a hand-over to Kafka

	// storing serializes the changes of record, and is held while they are written.
	storing sync.Mutex

	mu     sync.Mutex
	record migrate.Record
	guest  *Guest // nil between stages; only run replaces it
}

const (
	// waitLogInterval is the time between two log lines of a controller that has no leader.
	waitLogInterval = 5 * time.Second
	// handoverPoll is the interval at which a voter without a leader asks the others for their stage.
	handoverPoll = 100 * time.Millisecond
)

// Find returns the Migrator if the node's controller is in a migration, and else whether it has finished one. It
// rejects the directory of a Kafka voter that `ottla migrate` has not prepared. It changes no file.
func Find(cfg Config) (_ *Migrator, finished bool, _ error) {
	f := cfg.Files
	meta, err := format.PeekMeta(f.FS, f.Dir)
	if err != nil {
		return nil, false, nil // the directory is new, or the error is reported when it is opened
	}
	// `ottla migrate` fences the directory, which keeps Apache Kafka from starting on it.
	if !meta.Fenced {
		return nil, false, f.rejectKafkaVoter()
	}
	record, err := readMigration(f.FS, f.Dir)
	if err != nil {
		return nil, false, err
	}
	if record.Stage == migrate.Finished {
		return nil, true, nil
	}
	m := &Migrator{cfg: cfg, files: f, rand: cfg.NewRand(), wake: make(chan struct{}, 1)}
	m.registerOperations()
	if record.Stage.Sealed() {
		// During a hand-over the log is replaced by a snapshot, so a crash may have left none.
		return m, false, nil
	}
	return m, false, f.requireMetadata()
}

// IsFinished reports whether the cluster need no longer be able to return to Apache Kafka.
func (m *Migrator) IsFinished() bool { return m.current().Stage == migrate.Finished }

// Run takes part in hand-overs until ctx ends. Load and OpenGuest must have succeeded.
func (m *Migrator) Run(ctx context.Context) error { return m.run(ctx, nil) }

// Leave runs the controller inside `ottla migrate back`, so that it can take part in the hand-over to Kafka. It returns
// when the voter is back in Kafka's quorum (the stage Following). With force, it does not wait for a silent voter to
// confirm that it has completed the hand-over.
func (m *Migrator) Leave(ctx context.Context, force bool) error {
	m.leaving = true
	err := m.Load()
	if err == nil {
		err = m.OpenGuest(ctx)
	}
	if stage := m.current().Stage; errors.Is(err, quorum.ErrUnsupported) &&
		(stage == "" || stage == migrate.Following) {
		return nil // Ottla cannot follow Kafka's log, so this controller can be in no hand-over
	}
	if err != nil {
		return err
	}
	return m.run(ctx, func(self migrate.Report, peers voterReports) bool {
		// A silent voter may still need this voter's snapshot. If any voter already runs Kafka, it has left in an
		// earlier step of the hand-over, which has ruled that out.
		return migrate.MayRelease(self, peers.reports, force || peers.kafka > 0)
	})
}

// run takes part in hand-overs until ctx ends or done, which may be nil, returns true. The guest must
// be open, and is closed at the end.
func (m *Migrator) run(ctx context.Context, done func(migrate.Report, voterReports) bool) (err error) {
	defer func() { err = errors.Join(err, m.closeGuest()) }()
	var waiting waitLog
	for {
		if err := m.awaitHandover(ctx); err != nil {
			return err
		}
		// No voter directs a hand-over. Each collects the reports of the others, and derives its own next move.
		self := m.report()
		peers := m.cfg.Client().pollVoters(ctx, self)
		if done != nil && done(self, peers) {
			return nil
		}
		move := migrate.NextMove(self, peers.reports)
		if move.Kind == migrate.Stay {
			waiting.note(m, move.Why)
			_ = retry.Sleep(ctx, handoverPoll)
			continue
		}
		// Check before sealing, because a sealed voter cannot return to its quorum.
		if move.Kind == migrate.SealLog && self.Leaving && self.Stage == migrate.OttlaQuorum {
			if err := m.checkWayBack(self, peers.reports); err != nil {
				return fmt.Errorf("the cluster cannot return to Apache Kafka: %w; start Ottla on this node again", err)
			}
		}
		if err := m.perform(ctx, self, move); err != nil {
			return fmt.Errorf("handing over the metadata quorum: %w", err)
		}
		waiting = waitLog{}
	}
}

// awaitHandover waits until a hand-over is possible. It returns an error if the guest fails or ctx ends.
func (m *Migrator) awaitHandover(ctx context.Context) error {
	guest := m.guest
	for ctx.Err() == nil {
		// There is no need to poll the voters while Ottla's quorum runs, or Kafka's has a leader.
		idle := guest.Quorum != nil || guest.Witness != nil && guest.Witness.HasLeader()
		if (m.leaving || !idle) && len(guest.Failed) == 0 {
			return nil
		}
		// A guest in Kafka's quorum must notice the loss of its leader. In Ottla's quorum, another voter's request
		// wakes it.
		var poll <-chan time.Time
		if guest.Witness != nil {
			poll = time.After(handoverPoll)
		}
		select {
		case err := <-guest.Failed:
			return err
		case <-m.wake:
			return nil
		case <-poll:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// waitLog logs why a controller has had no leader, every waitLogInterval.
type waitLog struct{ since, last time.Time }

func (w *waitLog) note(m *Migrator, why string) {
	now := time.Now()
	if now.Sub(w.last) > waitLogInterval { // an earlier wait has ended
		w.since = now
	}
	w.last = now
	if why == "" || now.Sub(w.since) < waitLogInterval {
		return
	}
	w.since = now
	m.cfg.Log.Warn("no active controller, and the quorum cannot be handed over yet",
		"stage", m.current().Stage, "why", why)
}
