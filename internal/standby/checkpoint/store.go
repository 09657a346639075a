package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// ErrStale means that a checkpoint was not saved, because it may be older than the stored checkpoint. The caller should
// read a new checkpoint.
var ErrStale = errors.New("a later checkpoint has been stored")

// reopenPause separates the attempts to read the topic again after a loss.
const reopenPause = time.Second

// A Store keeps the last checkpoint of each standby, and a few other values, in the compacted topic model.StandbyTopic.
// It is safe for concurrent use.
//
// A failover needs the checkpoint when the source is lost, and perhaps also the broker that took it. Each broker needs
// it too, to keep its replicas able to return to it. So every broker has a Store that follows the topic and keeps its
// content in memory, and the broker that coordinates standbys writes to it in transactions.
type Store struct {
	options []kgo.Opt
	log     *slog.Logger
	changed wakeup.Signal

	cancel context.CancelFunc
	done   chan struct{}

	mu   sync.Mutex
	view *view // the topic's content in memory; replaced if the topic loses records
}

// OpenStore creates the topic if it is missing, and reads it. The store must be closed.
func OpenStore(ctx context.Context, options []kgo.Opt, log *slog.Logger) (*Store, error) {
	s := &Store{
		options: options,
		log:     cmp.Or(log, slog.New(slog.DiscardHandler)),
		changed: wakeup.New(),
		done:    make(chan struct{}),
	}
	var err error
	s.view, err = openView(ctx, s.options, s.log, s.changed.Raise)
	if err != nil {
		return nil, err
	}
	// The caller's context limits only the opening. The store follows the topic until Close.
	ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go s.run(ctx)
	return s, nil
}

// run reads the topic again from its start whenever it has lost records or has been deleted. That need not be fatal,
// because the next checkpoint replaces the lost checkpoint.
func (s *Store) run(ctx context.Context) {
	defer close(s.done)
	for v := s.current(); v != nil; v = s.reopen(ctx) {
		select {
		case <-v.follower.Done():
			s.log.Warn("the standbys' checkpoints were lost; reading what is left", "error", v.follower.Err())
		case <-ctx.Done():
		}
		// ctx may have ended, and the view's writer still needs time to close.
		v.close(context.WithoutCancel(ctx))
	}
}

// reopen replaces the view, retrying until it succeeds. It returns nil if ctx ends first.
func (s *Store) reopen(ctx context.Context) *view {
	for retry.Sleep(ctx, reopenPause) == nil {
		v, err := openView(ctx, s.options, s.log, s.changed.Raise)
		if err != nil {
			continue // Problem still reports the loss
		}
		s.mu.Lock()
		s.view = v
		s.mu.Unlock()
		s.changed.Raise()
		return v
	}
	return nil
}

func (s *Store) current() *view {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.view
}

// Close stops following the topic.
func (s *Store) Close() {
	s.cancel()
	<-s.done
}

// Changed returns the channel that gets a value after a checkpoint has changed. It is for one receiver.
func (s *Store) Changed() <-chan struct{} { return s.changed }

// Problem returns why the topic cannot be used, or nil. It does no I/O.
func (s *Store) Problem() error {
	f := s.current().follower
	return cmp.Or(f.Err(), f.Problem())
}

// Sync waits until Last reflects everything that any broker has saved before the call.
func (s *Store) Sync(ctx context.Context) error {
	return s.current().follower.Sync(ctx, fetch.ReadCommitted)
}

// Last returns the last checkpoint of a standby, which must not be modified, or nil. It does no I/O.
func (s *Store) Last(standby string) *Checkpoint {
	h, stored, err := s.current().load(documentID{checkpointKind, standby})
	if err != nil || stored == nil {
		return nil // Save reports the error
	}
	body, err := stored.checkpoint()
	if err != nil {
		return nil // Save replaces it
	}
	// The decoded body is shared by all callers. These three fields are stored apart from it, in a small head record,
	// so that an idle source needs no new body.
	last := *body
	last.Time = h.Time
	last.Instant = h.Instant
	last.NotInstant = h.NotInstant
	return &last
}

// Save replaces the checkpoint of a standby, atomically. It returns ErrStale if c may be older than the stored
// checkpoint, as when a former coordinator finishes late. A checkpoint with the same Time as the stored checkpoint is a
// correction, as for a resync, and is not stale.
func (s *Store) Save(ctx context.Context, standby string, c *Checkpoint) error {
	v := s.current()
	id := documentID{checkpointKind, standby}
	body, err := v.encode(id, c)
	if err != nil {
		return err
	}
	err = v.update(ctx, func() ([]*kgo.Record, error) {
		d := v.document(id)
		corrects := d.content != nil && d.head.Time.Equal(c.Time)
		// The clocks of brokers differ, so the times of two brokers' checkpoints are never compared. c's read must have
		// begun after this store received another broker's checkpoint, or after the read of this broker's previous
		// checkpoint began.
		if c.Time.Before(d.notBefore) && !corrects {
			return nil, ErrStale
		}
		if !corrects {
			// Remember the time, by which the store recognizes this checkpoint as its own when it reads the record
			// back.
			d.own = c.Time
		}
		// Do not overwrite a checkpoint in the format of a later release.
		if d.unreadable != nil {
			return nil, d.unreadable
		}
		return d.replacement(id, head{Time: c.Time.UTC(), Instant: c.Instant, NotInstant: c.NotInstant}, body)
	})
	if err != nil {
		return fmt.Errorf("cannot store the checkpoint of standby %s: %w", standby, err)
	}
	return nil
}

// Discard removes the checkpoint of a standby. It keeps the other documents, such as the lists of the offsets and
// settings that the standby has written.
func (s *Store) Discard(ctx context.Context, standby string) error {
	return s.remove(ctx, standby, checkpointKind)
}

// Delete removes all that is stored for a standby.
func (s *Store) Delete(ctx context.Context, standby string) error {
	return s.remove(ctx, standby, checkpointKind, settingsKind, ledgerKind, brokersKind)
}

func (s *Store) remove(ctx context.Context, standby string, kinds ...string) error {
	v := s.current()
	return v.update(ctx, func() (records []*kgo.Record, _ error) {
		for _, kind := range kinds {
			id := documentID{kind, standby}
			records = append(records, v.document(id).removal(id)...)
		}
		return records, nil
	})
}

// Settings returns the document in which package settings lists the settings that a standby has created.
func (s *Store) Settings(standby string) *Document {
	return &Document{store: s, id: documentID{settingsKind, standby}}
}

// Ledger returns the document in which an Applier lists the group offsets that a standby has written.
func (s *Store) Ledger(standby string) *Document {
	return &Document{store: s, id: documentID{ledgerKind, standby}}
}

// Brokers returns the document with the addresses of the brokers of a standby's source.
func (s *Store) Brokers(standby string) *Document {
	return &Document{store: s, id: documentID{brokersKind, standby}}
}

// A Document is a value of any size in a Store.
type Document struct {
	store *Store
	id    documentID
}

// Last returns the last value that this broker has received, or nil if there is none or it is unreadable. It does no
// I/O.
func (d *Document) Last() []byte {
	_, stored, err := d.store.current().load(d.id)
	if err != nil || stored == nil {
		return nil
	}
	data, err := stored.data()
	if err != nil {
		return nil
	}
	return data
}

// Load returns the value that was saved last by any broker, or nil.
func (d *Document) Load(ctx context.Context) ([]byte, error) {
	v := d.store.current()
	if err := v.follower.Sync(ctx, fetch.ReadCommitted); err != nil {
		return nil, err
	}
	_, stored, err := v.load(d.id)
	if err != nil {
		return nil, fmt.Errorf("cannot read the record %s of topic %s: %w", d.id.headKey(), model.StandbyTopic, err)
	}
	if stored == nil {
		return nil, nil
	}
	return stored.data()
}

// Save replaces the value, atomically.
func (d *Document) Save(ctx context.Context, data []byte) error {
	body, err := compress(data)
	if err != nil {
		return err
	}
	v := d.store.current()
	return v.update(ctx, func() ([]*kgo.Record, error) {
		stored := v.document(d.id)
		unchanged := stored.content != nil && stored.content.digest == body.digest
		// Write nothing if the value is the same. A value in the format of a later release is an error, and is not
		// overwritten.
		if unchanged || stored.unreadable != nil {
			return nil, stored.unreadable
		}
		return stored.replacement(d.id, head{}, body)
	})
}
