package source

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/client/repair"
)

// Truncate writes the tombstones for a collection that has lost its documents. The format has no truncate event, and
// MongoDB no longer knows the keys, so the worker finds them in the topic, as for a repair of change capture.
func (p *publisher) Truncate(ctx context.Context, name reader.Namespace, _ *reader.Event, _ reader.Position) error {
	if name.Temporary() && p.hidesTemporary() {
		return nil
	}
	worker, canSweep := p.task.(repair.Worker[*connect.SourceRecord])
	if !canSweep {
		return fmt.Errorf("%w: the worker cannot read the topic", reader.ErrCannotTruncate)
	}
	topic := p.topics.topic(name)
	tombstone := connect.Record{Topic: topic, KeySchema: p.text, Key: "{}"}
	route := worker.Route(&connect.SourceRecord{Record: tombstone}, false)
	// A record does not name its collection, so the topic must be that of one collection.
	mayMerge := p.cfg.String("topic.namespace.map") != "" ||
		p.scope.Collection == "" && p.cfg.Original()["transforms"] != ""
	switch {
	case mayMerge || route.Topic != topic || route.Scattered:
		return fmt.Errorf("%w: the topic may have other collections too", reader.ErrCannotTruncate)
	case !route.Tombstone: // a transform drops them
		return nil
	}
	mark, err := worker.Mark(ctx, topic)
	if err != nil {
		return fmt.Errorf("cannot list the offsets of topic %s: %w", topic, err)
	}
	swept := <-worker.Sweep(ctx, repair.Sweep{
		Mark:     mark,
		Route:    route,
		Judge:    func(any, func(string) []byte) repair.Verdict { return repair.Upsert },
		Delete:   func(any) bool { return false },
		Reshaped: true,
	})
	switch {
	case swept.Err != nil && swept.Permanent:
		return fmt.Errorf("%w: %w", reader.ErrCannotTruncate, swept.Err)
	case swept.Err != nil:
		return fmt.Errorf("cannot write the tombstones of collection %s: %w", name, swept.Err)
	case mark.Expired || swept.Unremovable > 0:
		return fmt.Errorf("%w: the topic does not have all their keys", reader.ErrCannotTruncate)
	}
	return nil
}
