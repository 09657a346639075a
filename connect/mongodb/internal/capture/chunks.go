package capture

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file reads the documents of an incremental snapshot, which copies a collection in the order of _id while the
// change stream continues. incremental.go decides when they are read and emitted.
//
// A query can be ahead of the stream. Say it returns a document with n=2, while the stream has yet to deliver the
// update to n=1. Emitting the document at once would make it go back in time. So the results are held in a window until
// the stream has passed the time of the query, and the events that arrive meanwhile are applied to them.

// The limits of a window. The stream can take a second to show that it has passed a query's time, and ten seconds in a
// sharded cluster with an idle shard. Waiting that long for every single chunk would be too slow.
const (
	maxWindowChunks = 64
	maxWindowBytes  = 32 << 20
)

var errRepeatedID = errors.New("several shards have a document with the same _id, which is the key of its records")

// chunk is a range of documents. Each row has one value, its document, which is nil while it is deleted or outdated.
type chunk struct {
	incremental.Chunk[bson.Raw]
	// outdated has the IDs of the documents whose last update event lacked the full document, keyed by identity.
	outdated map[string]bson.RawValue
}

// window is a series of consecutive chunks of a collection that one query has read.
type window struct {
	name   reader.Namespace
	chunks []*chunk
	until  bson.Timestamp // the cluster time of the query
}

// identity returns an ID as an offset stores it: its BSON type and value, in base64.
func identity(id bson.RawValue) string {
	return base64.StdEncoding.EncodeToString(append([]byte{byte(id.Type)}, id.Value...))
}

// matchKey returns a pipeline stage that compares _id with a bound from the offset, which identity has encoded.
func matchKey(operator string, key []string) (bson.D, error) {
	stored, err := reader.CopyOffset{After: key[0]}.Copy()
	if err != nil || stored.After.IsZero() {
		return nil, errors.New("the offset has an invalid _id")
	}
	return reader.MatchID(operator, stored.After), nil
}

// rangeStages returns the stages that select the documents that remain to be read.
func rangeStages(q incremental.Requests) (stages []bson.D, err error) {
	last, err := matchKey("$lte", q.Last)
	if err != nil {
		return nil, err
	}
	stages = append(stages, last)
	if len(q.After) > 0 {
		after, err := matchKey("$gt", q.After)
		if err != nil {
			return nil, err
		}
		stages = append(stages, after)
	}
	stages = append(stages, bsondoc.Of("$sort", bsondoc.Of("_id", 1)))
	if text := q.Tables[0].Filter; text != "" {
		filter, err := bsondoc.Parse(text)
		if err != nil {
			return nil, fmt.Errorf("the filter is not a query in JSON: %w", err)
		}
		stages = append(stages, bsondoc.Of("$match", filter))
	}
	return stages, nil
}

// invalidRequest is an error that another attempt would repeat.
type invalidRequest struct{ error }

// readWindow reads the documents after q.After. The window has at least one chunk, which may be empty.
func readWindow(ctx context.Context, r *reader.Reader, q incremental.Requests, size int) (_ *window, err error) {
	w := &window{name: reader.Namespace{Database: q.Tables[0].Schema, Collection: q.Tables[0].Table}}
	// The first window fixes the highest _id to read, so that the snapshot ends even if inserts continue. The stream
	// delivers the documents that are inserted from now on.
	if len(q.Last) == 0 {
		highest := []bson.D{
			bsondoc.Of("$sort", bsondoc.Of("_id", -1)),
			bsondoc.Of("$limit", 1),
			bsondoc.Of("$project", bsondoc.Of("_id", 1)),
		}
		w.until, err = r.Scan(ctx, w.name, highest, func(doc bson.Raw) bool {
			q.Last = []string{identity(doc.Lookup("_id"))}
			return false
		})
	}
	c := w.add(q, size)
	if err != nil || len(q.Last) == 0 {
		return w, err
	}
	stages, err := rangeStages(q)
	if err != nil {
		return nil, invalidRequest{err}
	}
	total := 0
	// One extra document shows whether the collection continues after the last chunk.
	stages = append(stages, bsondoc.Of("$limit", maxWindowChunks*size+1))
	w.until, err = r.Scan(ctx, w.name, stages, func(doc bson.Raw) bool {
		id := identity(doc.Lookup("_id"))
		row := incremental.Row[bson.Raw]{Values: []bson.Raw{bytes.Clone(doc)}, Key: []string{id}}
		total += len(doc)
		if c.Add(id, row, len(doc)) {
			return true
		}
		// The chunk is full, or already has this _id. Start the next chunk, unless the window is full too.
		if c.Err() != nil || len(w.chunks) == maxWindowChunks || total > maxWindowBytes {
			return false
		}
		c = w.add(*c.After(len(c.Rows) - 1), size)
		return c.Add(id, row, len(doc))
	})
	if c.Err() != nil {
		return nil, invalidRequest{errRepeatedID}
	}
	return w, err
}

func (w *window) add(progress incremental.Requests, size int) *chunk {
	c := &chunk{outdated: map[string]bson.RawValue{}}
	c.Progress = progress
	c.Limit = size
	w.chunks = append(w.chunks, c)
	return c
}

// apply applies an event of the window's collection. Applying an event that the query has already seen does no harm,
// because all later events up to the query's time follow before the window is emitted.
func (w *window) apply(id bson.RawValue, e *reader.Event) {
	key := identity(id)
	for _, c := range w.chunks {
		values := c.Find(key)
		if values == nil {
			continue
		}
		values[0] = bytes.Clone(e.Document("fullDocument"))
		delete(c.outdated, key)
		// Depending on capture.mode, an update has only the changed fields. refresh then fetches the document.
		if values[0] == nil && e.Operation != "delete" {
			c.outdated[key] = bson.RawValue{Type: id.Type, Value: slices.Clone(id.Value)}
		}
	}
}

// refresh reads the outdated documents again, just before the window is emitted. It does not wait for the stream a
// second time, because a frequently updated document would then never be emitted. A document can thus be ahead of the
// stream, as in the initial snapshot, until the stream's later events catch up.
func (w *window) refresh(ctx context.Context, r *reader.Reader) error {
	for _, c := range w.chunks {
		var ids bson.A
		for _, id := range c.outdated {
			ids = append(ids, id)
		}
		if ids == nil {
			continue
		}
		match := bsondoc.Of("$match", bsondoc.Of("_id", bsondoc.Of("$in", ids)))
		_, err := r.Scan(ctx, w.name, []bson.D{match}, func(doc bson.Raw) bool {
			if values := c.Find(identity(doc.Lookup("_id"))); values != nil {
				values[0] = bytes.Clone(doc)
			}
			return true
		})
		if err != nil {
			return err
		}
	}
	return nil
}
