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

// This file gets past an event that the server cannot send, because it or one of its fields is above 16 MiB.
//
// The error names no event, and takes the earlier ones of its response with it. The stream therefore goes on with one
// event in each response. If it fails again, a stream without the events' contents finds the next one, and later
// streams leave that out. Nothing of this is stored: after a restart, the same error leads to the same steps.

// oversized is the state of those steps.
type oversized struct {
	stepwise bool
	// received is the _data of the last split event's token, which can be later than the position.
	received string
	// skipped are the _data of the events that are left out.
	skipped []string
}

func isOversized(err error) bool {
	return client.HasCode(err, codeObjectTooLarge, codeFieldTooLarge)
}

// pipeline returns the stages of the stream that follows the position.
func (r *Reader) pipeline() []bson.D {
	o := &r.oversized
	o.skipped = slices.DeleteFunc(o.skipped, func(data string) bool { return data < tokenData(r.at.Token) })
	if len(o.skipped) == 0 {
		return r.Pipeline
	}
	others := bsondoc.Of("$match", bsondoc.Of("_id._data", bsondoc.Of("$nin", o.skipped)))
	return append([]bson.D{others}, r.Pipeline...)
}

// passOversized takes the next step after a stream has failed with the cause.
func (r *Reader) passOversized(ctx context.Context, cause error) error {
	o := &r.oversized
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
	// The position's own event may be one that is left out, so the stream starts at its time.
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
