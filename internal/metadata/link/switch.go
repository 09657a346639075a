package link

import (
	"context"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
)

// Say the disk with a node's metadata log is full. The controller moves the node's leaderships to other brokers, but
// the node cannot store these records, so it would never learn of the change or send its clients to the new leaders.
// Package node then points the broker's Link at a copy of the log in memory, and back again when the disk has
// recovered. A Switch makes that possible without restarting the Link.

// A Switch implements Controller and Source by delegating to a pair of them, which can be replaced at any time. All
// Sources must be copies of the same committed log. Calls in progress move to the new pair, so a request may be handled
// twice, as after a controller failover.
type Switch struct {
	current atomic.Pointer[route]
}

// route is the pair that a Switch uses.
type route struct {
	controller Controller
	source     Source
	inUse      context.Context // canceled when the route is replaced
	replace    context.CancelFunc
}

// NewSwitch returns a Switch that uses the given pair.
func NewSwitch(c Controller, source Source) *Switch {
	s := new(Switch)
	s.Use(c, source)
	return s
}

// Use replaces the pair. If the new Source is behind the old Source, readers wait for it to catch up.
func (s *Switch) Use(c Controller, source Source) {
	next := &route{controller: c, source: source}
	next.inUse, next.replace = context.WithCancel(context.Background())
	if old := s.current.Swap(next); old != nil {
		old.replace()
	}
}

// routed runs call on the current route, and again whenever it fails because the route was replaced.
func routed[T any](ctx context.Context, s *Switch, call func(context.Context, *route) (T, error)) (T, error) {
	for {
		r := s.current.Load()
		attempt, cancel := context.WithCancel(ctx)
		// A call on the old route may wait indefinitely, so replacing the route cancels it.
		stop := context.AfterFunc(r.inUse, cancel)
		result, err := call(attempt, r)
		stop()
		cancel()
		if err == nil || ctx.Err() != nil || r.inUse.Err() == nil {
			return result, err
		}
	}
}

// Do implements Controller.
func (s *Switch) Do(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return routed(ctx, s, func(ctx context.Context, r *route) (kmsg.Response, error) {
		return r.controller.Do(ctx, req)
	})
}

// Forward implements Controller.
func (s *Switch) Forward(ctx context.Context, req kmsg.Request, requester controller.Requester) (kmsg.Response, error) {
	return routed(ctx, s, func(ctx context.Context, r *route) (kmsg.Response, error) {
		return r.controller.Forward(ctx, req, requester)
	})
}

// Committed implements Controller.
func (s *Switch) Committed(ctx context.Context) (model.Offset, error) {
	return routed(ctx, s, func(ctx context.Context, r *route) (model.Offset, error) {
		return r.controller.Committed(ctx)
	})
}

// HighWatermark implements Source.
func (s *Switch) HighWatermark() model.Offset { return s.current.Load().source.HighWatermark() }

// Wait implements Source.
func (s *Switch) Wait(ctx context.Context, from model.Offset) error {
	_, err := routed(ctx, s, func(ctx context.Context, r *route) (struct{}, error) {
		return struct{}{}, r.source.Wait(ctx, from)
	})
	return err
}

// Next implements Source.
func (s *Switch) Next(img *image.Image, max int64) (*image.Image, *image.Delta, error) {
	return s.current.Load().source.Next(img, max)
}
