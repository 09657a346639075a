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
)

// ErrStale means that a checkpoint may be older than the stored one. One that is read afterwards is not.
var ErrStale = errors.New("a later checkpoint has been stored")

// reopenPause separates the attempts to read the topic again after a loss.
const reopenPause = time.Second

// A Store keeps the last checkpoint of each standby in model.StandbyTopic, and a copy in memory. It is safe for
// concurrent use.
type Store struct {
	options []kgo.Opt
	log     *slog.Logger
	changed chan struct{}

	cancel context.CancelFunc
	done   chan struct{}

	mu   sync.Mutex
	view *view
}

// OpenStore creates the topic if it is missing, and reads it. The store must be closed.
func OpenStore(ctx context.Context, options []kgo.Opt, log *slog.Logger) (*Store, error) {
	s := &Store{
		options: options,
		log:     cmp.Or(log, slog.New(slog.DiscardHandler)),
		changed: make(chan struct{}, 1),
		done:    make(chan struct{}),
	}
	var err error
	s.view, err = openView(ctx, s.options, s.log, s.notify)
	if err != nil {
		return nil, err
	}
	ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go s.run(ctx)
	return s, nil
}

// run starts again with what is left when the topic has lost records. The next checkpoint replaces what was lost.
func (s *Store) run(ctx context.Context) {
	defer close(s.done)
	for v := s.current(); v != nil; v = s.reopen(ctx) {
		select {
		case <-v.follower.Done():
			s.log.Warn("the standbys' checkpoints were lost; reading what is left", "error", v.follower.Err())
		case <-ctx.Done():
		}
		v.close(context.WithoutCancel(ctx))
	}
}

// reopen returns nil if ctx ends first.
func (s *Store) reopen(ctx context.Context) *view {
	for retry.Sleep(ctx, reopenPause) == nil {
		v, err := openView(ctx, s.options, s.log, s.notify)
		if err != nil {
			continue // Problem still reports the loss
		}
		s.mu.Lock()
		s.view = v
		s.mu.Unlock()
		s.notify()
		return v
	}
	return nil
}

func (s *Store) current() *view {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.view
}

func (s *Store) notify() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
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

// Sync returns when Last has all that was saved before the call.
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
	last := *body
	last.Time = h.Time
	last.Instant = h.Instant
	last.NotInstant = h.NotInstant
	return &last
}

// Save replaces the checkpoint of a standby, atomically.
//
// The clocks of brokers differ, so it does not compare their times. It returns ErrStale unless the checkpoint's read began
// after this store had received the last one of another writer, and after that of its own last one. A checkpoint with
// the time of the stored one is a correction of that.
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
		if c.Time.Before(d.notBefore) && !corrects {
			return nil, ErrStale
		}
		if !corrects {
			d.own = c.Time
		}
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

// Discard removes the checkpoint of a standby, and keeps what it remembers of its own changes.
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

// Settings returns the place in which package settings remembers what a standby has created.
func (s *Store) Settings(standby string) *Document {
	return &Document{store: s, id: documentID{settingsKind, standby}}
}

// Ledger returns the place in which an Applier remembers which offsets a standby has written.
func (s *Store) Ledger(standby string) *Document {
	return &Document{store: s, id: documentID{ledgerKind, standby}}
}

// Brokers returns the place in which a standby remembers the addresses of its source's brokers.
func (s *Store) Brokers(standby string) *Document {
	return &Document{store: s, id: documentID{brokersKind, standby}}
}

// A Document is a value of any size in a Store.
type Document struct {
	store *Store
	id    documentID
}

// Last returns the last value that this broker has received, or nil if it has no readable one. It does no I/O.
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
		if unchanged || stored.unreadable != nil {
			return nil, stored.unreadable
		}
		return stored.replacement(d.id, head{}, body)
	})
}
