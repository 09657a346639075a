package reader

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
)

// This file copies existing documents: all captured collections in a snapshot, or a single collection that was renamed
// to a captured name.
//
// Collections are read in a fixed order, and normally sorted by _id, so that a name and an _id describe the progress.
// If the task stops after _id 2 of shop.b, the next run skips shop.a, and reads shop.b from _id > 2. The stream's
// resume token does not move during the copy, so the stream afterwards delivers every change that was made meanwhile.

// Collection is a collection that exists.
type Collection struct {
	Namespace
	TimeSeries bool
}

// compare is the order of a snapshot. As in Debezium, the collection's name comes first.
func compare(a, b Namespace) int {
	return cmp.Or(cmp.Compare(a.Collection, b.Collection), cmp.Compare(a.Database, b.Database))
}

// Collections returns the captured collections of a scope in the order of a snapshot. Views are
// left out, because they have no changes of their own.
func (r *Reader) Collections(ctx context.Context, scope Namespace) (found []Collection, err error) {
	databases := []string{scope.Database}
	if scope.Database == "" {
		if databases, err = r.Client.ListDatabaseNames(ctx, bson.D{}); err != nil {
			return nil, fmt.Errorf("cannot list the databases: %w", err)
		}
	}
	// These two options make the command work without the privilege listCollections.
	authorized := options.ListCollections().SetNameOnly(true).SetAuthorizedCollections(true)
	for _, database := range databases {
		// A deployment's scope omits the internal databases admin, config and local.
		if scope.Database == "" && !scope.Contains(Namespace{Database: database}) {
			continue
		}
		var entries []struct{ Name, Type string }
		cursor, err := r.Client.Database(database).ListCollections(ctx, bson.D{}, authorized)
		if err == nil {
			err = cursor.All(ctx, &entries)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot list the collections of %s: %w", database, err)
		}
		for _, entry := range entries {
			name := Namespace{Database: database, Collection: entry.Name}
			if entry.Type != "view" && scope.Contains(name) && r.captures(name) {
				found = append(found, Collection{Namespace: name, TimeSeries: entry.Type == "timeseries"})
			}
		}
	}
	slices.SortFunc(found, func(a, b Collection) int { return compare(a.Namespace, b.Namespace) })
	return found, nil
}

func (r *Reader) captures(name Namespace) bool { return r.Scope.Contains(name) && r.Captures(name) }

// copier is the state of one copy. It holds each document back until it has the next, so that the last document can
// carry the position that marks the copy as complete.
type copier struct {
	*Reader
	from   Copy // where the copy resumes
	held   bson.Raw
	heldAt *Copy           // the progress after the held document
	within context.Context // see Reader.session
}

// copy runs the copy in r.at to its end, and removes it from the position.
func (r *Reader) copy(ctx context.Context) error {
	session, end, err := r.session(ctx)
	if err != nil {
		return err
	}
	defer end()
	c := &copier{Reader: r, from: *r.at.Copy, within: session}
	scope := r.Scope
	if c.from.Only {
		scope = c.from.Namespace
	}
	collections, err := r.Collections(ctx, scope)
	if err != nil {
		return err
	}
	collections = slices.DeleteFunc(collections, func(next Collection) bool {
		return compare(next.Namespace, c.from.Namespace) < 0
	})
	hook, isHooked := r.Handler.(CopyHook)
	if isHooked {
		hook.BeginCopy(ctx, collections)
	}
	for _, next := range collections {
		query := r.Query(next.Namespace, c.from.Only)
		if query == nil {
			continue
		}
		if err := c.readAll(ctx, next, *query); err != nil {
			return err
		}
	}
	r.at.Copy = nil
	if err := c.flush(ctx, r.at); err != nil {
		return err
	}
	// Store the completion even if there was no document to carry it.
	if err := r.Handler.Advance(ctx, r.at); err != nil || !isHooked {
		return err
	}
	return hook.EndCopy(ctx)
}

// A CopyHook is a Handler that needs to know when the existing documents of collections are being read.
type CopyHook interface {
	BeginCopy(ctx context.Context, collections []Collection)
	EndCopy(ctx context.Context) error
}

// flush passes the held document, if there is one, to the handler.
func (c *copier) flush(ctx context.Context, at Position) error {
	if c.held == nil {
		return nil
	}
	return c.Handler.Document(ctx, c.heldAt.Namespace, c.held, at)
}

// readAll reads a collection to its end. The server kills the cursor if the collection is dropped, renamed
// or replaced. The read then continues with whatever has the name, and the stream reports the cause later.
func (c *copier) readAll(ctx context.Context, from Collection, query Query) error {
	for {
		err := c.read(ctx, from, query)
		if !Vanished(err) {
			return err
		}
		if c.heldAt != nil && c.heldAt.Namespace == from.Namespace {
			c.from = *c.heldAt
		}
	}
}

func (c *copier) read(ctx context.Context, from Collection, query Query) error {
	// A time series collection has no index on _id, so it is read unsorted and cannot resume.
	if from.TimeSeries {
		query.IDPath = nil
	}
	progress := connect.Progress{Activity: "snapshot of " + from.String(), Unit: "documents"}
	progress.Total = c.Count(ctx, from.Namespace)
	cursor, err := c.aggregate(c.within, from.Namespace, c.stages(from.Namespace, query))
	if err != nil {
		return fmt.Errorf("cannot read %s: %w", from.Namespace, err)
	}
	defer release(ctx, cursor)
	for ; cursor.Next(ctx); progress.Done++ {
		if progress.Done%DefaultBatchSize == 0 {
			c.report(progress)
		}
		if err := c.flush(ctx, Position{Token: c.at.Token, Time: c.at.Time, Copy: c.heldAt}); err != nil {
			return err
		}
		// cursor.Current is valid only until the next call of Next.
		c.held = append(c.held[:0], cursor.Current...)
		c.heldAt = &Copy{Namespace: from.Namespace, Only: c.from.Only}
		if query.IDPath != nil {
			id := cursor.Current.Lookup(query.IDPath...)
			c.heldAt.After = bson.RawValue{Type: id.Type, Value: slices.Clone(id.Value)}
		}
	}
	if err := cursor.Err(); err != nil {
		return fmt.Errorf("cannot read %s: %w", from.Namespace, err)
	}
	return nil
}

func (c *copier) stages(from Namespace, query Query) []bson.D {
	stages := []bson.D{}
	if query.IDPath != nil {
		if from == c.from.Namespace && !c.from.After.IsZero() {
			stages = append(stages, MatchID("$gt", c.from.After))
		}
		stages = append(stages, bsondoc.Of("$sort", bsondoc.Of("_id", 1)))
	}
	return append(stages, query.Stages...)
}
