package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/retry"
)

// A restore can run for hours, and should not fail because the object store is unreachable for two minutes. This file
// wraps the store so that each call waits out such an outage, and a broken download continues at the same byte.
// Permanent errors, such as a missing object or denied access, are returned at once.

const (
	// DefaultStoreTimeout is how long a restore waits for a store that is unavailable.
	DefaultStoreTimeout = 30 * time.Minute

	firstStorePause = 500 * time.Millisecond
	maxStorePause   = 10 * time.Second
	// silenceNotice is the time after which a call without a response is reported as a wait.
	silenceNotice = 5 * time.Second
)

var errSilent = errors.New("no response yet")

// Retrying returns a store that repeats a call until it has failed for the timeout, unless the error is permanent.
// waiting, which may be nil, is called concurrently with the cause of each wait. Claim and OpenTopic apply
// DefaultStoreTimeout to a store that does not come from Retrying.
func Retrying(store objstore.Store, timeout time.Duration, waiting func(cause error)) objstore.Store {
	if _, ok := store.(*retryingStore); ok {
		return store
	}
	if waiting == nil {
		waiting = func(error) {}
	}
	return &retryingStore{Store: store, timeout: timeout, waiting: waiting}
}

type retryingStore struct {
	objstore.Store
	timeout time.Duration
	waiting func(error)
	// gaveUp is set from a timeout until the next response, so that the calls that clean up do not wait again.
	gaveUp atomic.Bool
}

// do repeats a call with back-off until it succeeds, fails permanently, or has failed for the timeout.
func (s *retryingStore) do(ctx context.Context, call func() error) error {
	var err error
	for attempt := range retry.Doubling(firstStorePause, maxStorePause).Within(s.timeout).Loop(ctx) {
		// A call that hangs has no error yet, but the user should see why nothing advances.
		notice := time.AfterFunc(silenceNotice, func() { s.waiting(errSilent) })
		err = call()
		notice.Stop()
		if err == nil || objstore.IsPermanent(err) {
			s.gaveUp.Store(false)
			return err
		}
		if ctx.Err() != nil || s.timeout <= 0 {
			return err
		}
		if attempt.IsLast() || s.gaveUp.Load() {
			s.gaveUp.Store(true)
			return fmt.Errorf("the store is still unavailable after %v (--store-timeout): %w", s.timeout, err)
		}
		s.waiting(err)
	}
	return fmt.Errorf("%w, after: %w", ctx.Err(), err)
}

func (s *retryingStore) Put(ctx context.Context, key string, body io.ReaderAt, size int64) error {
	return s.do(ctx, func() error { return s.Store.Put(ctx, key, body, size) })
}

func (s *retryingStore) Delete(ctx context.Context, keys ...string) error {
	return s.do(ctx, func() error { return s.Store.Delete(ctx, keys...) })
}

func (s *retryingStore) Stat(ctx context.Context, key string) (object objstore.Object, err error) {
	err = s.do(ctx, func() error {
		object, err = s.Store.Stat(ctx, key)
		return err
	})
	return object, err
}

// List yields nothing until a listing is complete, so that a retry yields no object twice. The buffer is small, because
// a restore lists only manifests and its own coordination objects.
func (s *retryingStore) List(ctx context.Context, prefix string) iter.Seq2[objstore.Object, error] {
	return func(yield func(objstore.Object, error) bool) {
		var objects []objstore.Object
		err := s.do(ctx, func() error {
			objects = nil
			for object, err := range s.Store.List(ctx, prefix) {
				if err != nil {
					return err
				}
				objects = append(objects, object)
			}
			return nil
		})
		if err != nil {
			yield(objstore.Object{}, err)
			return
		}
		for _, object := range objects {
			if !yield(object, nil) {
				return
			}
		}
	}
}

func (s *retryingStore) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	b := &retryingBody{store: s, ctx: ctx, key: key, offset: offset, left: length}
	if err := s.do(ctx, b.open); err != nil {
		return nil, err
	}
	return b, nil
}

// A retryingBody continues a failed transfer at the same byte.
type retryingBody struct {
	store  *retryingStore
	ctx    context.Context
	key    string
	offset int64
	left   int64         // negative for the rest of the object
	body   io.ReadCloser // nil after a failure
}

func (b *retryingBody) open() (err error) {
	if b.body == nil {
		b.body, err = b.store.Store.Get(b.ctx, b.key, b.offset, b.left)
	}
	return err
}

func (b *retryingBody) Read(p []byte) (n int, err error) {
	ended := false
	err = b.store.do(b.ctx, func() error {
		if err := b.open(); err != nil {
			return err
		}
		n, err = b.body.Read(p)
		ended = err == io.EOF // a wrapped EOF is a broken connection
		if err == nil || ended {
			return nil
		}
		// Discard the partial read. The next attempt opens the object again at b.offset.
		n = 0
		return errors.Join(err, b.Close())
	})
	b.offset += int64(n)
	if b.left > 0 {
		b.left -= int64(n)
	}
	if ended {
		return n, io.EOF
	}
	return n, err
}

func (b *retryingBody) Close() error {
	body := b.body
	b.body = nil
	if body == nil {
		return nil
	}
	return body.Close()
}
