package reader

import (
	"context"
	"errors"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
)

// This file skips an event that the server cannot send, because the event or one of its fields exceeds 16 MiB. Even a
// small document can cause that, since an update lists each changed field with its full path. The stream would fail at
// the same event after every restart, and block all collections.
//
// The server's error does not identify the event, and the earlier events of the same batch are not delivered either. So
// the reader takes three steps:
//
//  1. It reopens the stream with one event in each batch, which delivers everything before the oversized event.
//  2. When that stream fails too, it opens a stream without the events' contents, to learn the next event's token.
//  3. It reports the collection to Reader.Skipped, and continues with a pipeline that filters out that token.
//
// None of this is stored. After a restart, the same error leads to the same steps.

// oversized is the state of these steps. Events are identified by the _data string of their resume tokens, which sorts
// in the order of the stream.
type oversized struct {
	stepwise bool // the stream has one event in each batch
	// received identifies the last event that arrived in fragments. The position does not advance to such an event, so
	// nextEvent could otherwise mistake it for the oversized event.
	received string
	// skipped identifies the events that the pipeline filters out.
	skipped []string
}

func isOversized(err error) bool {
	return client.HasCode(err, codeObjectTooLarge, codeFieldTooLarge)
}

// pipeline returns the configured stages, preceded by a filter for the skipped events that the position has not passed.
func (r *Reader) pipeline() []bson.D {
	o := &r.oversized
	o.skipped = slices.DeleteFunc(o.skipped, func(data string) bool { return data < tokenData(r.at.Token) })
	if len(o.skipped) == 0 {
		return r.Pipeline
	}
	others := bsondoc.Of("$match", bsondoc.Of("_id._data", bsondoc.Of("$nin", o.skipped)))
	return append([]bson.D{others}, r.Pipeline...)
}

// passOversized takes the next step after a stream has failed at an oversized event. If it returns nil, the caller
// opens a new stream.
func (r *Reader) passOversized(ctx context.Context, cause error) error {
	o := &r.oversized
	// The first failure turns single-event batches on. The second turns them off, and skips the event.
	o.stepwise = !o.stepwise
	if o.stepwise {
		return nil
	}
	e, err := r.nextEvent(ctx)
	if err != nil {
		return errors.Join(cause, err)
	}
	if r.captures(e.Namespace) {
		if err := r.Skipped(e.Namespace, cause); err != nil {
			return err
		}
	}
	o.skipped = append(o.skipped, tokenData(e.Document("_id")))
	return nil
}

// nextEvent returns the token and the namespace of the first event that has not been received.
func (r *Reader) nextEvent(ctx context.Context) (*Event, error) {
	stages := slices.DeleteFunc(slices.Clone(r.pipeline()), func(s bson.D) bool { return bsondoc.Has(s, SplitStage) })
	stages = append(stages, bsondoc.Of("$project", bsondoc.Of("ns", 1)))
	// The pipeline may filter out the position's own event, and the server would then not find its token. Start at its
	// time instead, and pass over the events that have been handled.
	at := r.at.Time
	if r.at.Token != nil {
		at, _ = tokenTime(r.at.Token)
	}
	stream, err := r.watch(ctx, stages, options.ChangeStream().SetStartAtOperationTime(&at))
	if err != nil {
		return nil, err
	}
	defer release(ctx, stream)
	passed := max(tokenData(r.at.Token), r.oversized.received)
	for stream.Next(ctx) {
		if e := NewEvent(stream.Current); tokenData(e.Document("_id")) > passed {
			return NewEvent(slices.Clone(e.Raw)), nil
		}
	}
	return nil, errors.Join(errors.New("cannot find that event"), stream.Err())
}
