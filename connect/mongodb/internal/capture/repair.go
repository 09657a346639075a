package capture

import (
	"context"
	"fmt"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file connects the task to cdc.Repairs. A repair reads a collection again while the stream continues, and deletes
// the keys that only its topic has.
//
// Say a collection is removed from the filters, loses a document, and is added again. The stream never reported the
// delete, and a plain snapshot would leave the document in the topic. The same happens if the oplog has lost the
// connector's position. At the task's start, found detects these cases and adds a warning for each collection.
// cdc.Repairs schedules a repair for the warning, and accesses MongoDB through the type database.

// database implements cdc.Database. at is the stream's current position, which the repair's records get as their
// offset.
type database struct {
	*emitter
	at reader.Position
}

func namespaceOf(id cdc.TableID) reader.Namespace {
	return reader.Namespace{Database: id.Namespace, Collection: id.Name}
}

func (d database) Tables(ctx context.Context) (ids []cdc.TableID, _ error) {
	found, err := d.reader.Collections(ctx, d.settings.scope)
	for _, c := range found {
		if !d.settings.isSignal(c.Namespace) {
			ids = append(ids, c.Table())
		}
	}
	return ids, err
}

func (d database) Inspect(ctx context.Context, id cdc.TableID) (facts cdc.TableFacts, _ error) {
	name := namespaceOf(id)
	if !d.collection(name).captured {
		return cdc.TableFacts{Obstacle: "it is not captured"}, nil
	}
	facts.ChangesOnly = !d.settings.readsWhole(name)
	found, err := d.reader.Collections(ctx, name)
	switch {
	case err != nil:
		return facts, err
	case len(found) == 0:
		facts.Dropped = true
	case found[0].TimeSeries:
		facts.Obstacle = "it is a time series collection, whose changes MongoDB does not report"
	default:
		facts.Rows = d.reader.Count(ctx, name)
	}
	return facts, nil
}

func (d database) Truncate(ctx context.Context, id cdc.TableID) error {
	name := namespaceOf(id)
	content := change{op: cdc.Truncate, source: d.sourceBlock(name, time.Now(), cdc.SnapshotFalse)}
	return d.emit(ctx, d.collection(name), content, d.at)
}

func (d database) Position() connect.Position { return d.position(d.at) }

// readsWhole reports whether the topic of a collection is meant to have all of its documents.
func (s *settings) readsWhole(name reader.Namespace) bool {
	_, filtered := s.snapshotFilters[name.String()]
	return s.readsData() && s.SnapshotTables.Match(name.String()) && !filtered
}

// repairs reports whether a warning about a collection makes the task read it again.
func (e *emitter) repairs(name reader.Namespace) bool {
	warns := e.settings.cfg.String(cdc.DivergenceProperty) == "warn"
	return warns && e.out.Repairs.Automatic() && e.settings.readsWhole(name)
}

// found is called at the task's start with the captured collections that exist. It adds a warning for each collection
// whose topic has missed changes.
func (e *emitter) found(collections []reader.Collection) error {
	// Decide again which collections are skipped, because they or the configuration may have changed.
	for _, id := range e.out.Repairs.SkippedTables() {
		e.out.Repairs.Unskip(id)
	}
	exists := map[reader.Namespace]bool{}
	var ids []cdc.TableID
	for _, c := range collections {
		exists[c.Namespace] = true
		ids = append(ids, c.Table())
		if reason := e.settings.skipReason(c); reason != "" {
			e.out.Repairs.Skip(c.Table(), reason, false)
		}
		e.noteMissedChanges(c.Namespace)
	}
	if e.lostPosition {
		e.noteMissedDrops(exists)
	}
	e.known.complete(collections)
	return e.out.ClaimTopics(ids)
}

// noteMissedDrops finds the collections whose drop or rename was in the part of the oplog that is lost.
func (e *emitter) noteMissedDrops(exists map[reader.Namespace]bool) {
	if e.reader.OnDrop == "" { // the topics are meant to keep the documents
		return
	}
	if e.known.partial {
		e.reader.Warn("the offset does not list all collections, so the topic of one that was dropped while the " +
			"oplog lost the connector's position may keep its documents")
	}
	for _, name := range e.known.sorted() {
		if exists[name] {
			continue
		}
		message := fmt.Sprintf("collection %s was dropped or renamed while the oplog lost the connector's position, "+
			"so its topic still has its documents", name)
		e.out.Warnings.Add(cdc.Warning{Fault: cdc.StaleRows, Table: name.Table(), Message: message})
		e.known.remove(name)
	}
}

// noteMissedChanges adds a warning for an existing collection if the stream has missed changes to it.
func (e *emitter) noteMissedChanges(name reader.Namespace) {
	s := e.settings
	warning := cdc.Warning{Fault: cdc.StaleRows, Table: name.Table()}
	// With deletes skipped, the topic is meant to keep deleted documents, so the repair must not remove keys.
	if s.Skips(cdc.Delete) {
		warning.Fault = cdc.MissingRows
	}
	switch {
	case s.isSignal(name):
	case e.lostPosition:
		warning.Message = fmt.Sprintf("the oplog had lost the connector's position, so the topic of %s may lack "+
			"changes, and have documents that were deleted meanwhile", name)
	case s.complete != nil && !s.isComplete(name) && e.repairs(name):
		// The filters have added the collection. Its topic may have documents from an earlier period of capture, so a
		// snapshot is not enough.
		warning.Message = fmt.Sprintf("%s was added to the captured collections, so its topic differs from it", name)
	}
	if warning.Message != "" {
		e.out.Warnings.Add(warning)
		e.leftToRepair[name] = e.repairs(name)
	}
}

// query implements reader.Options.Query. A snapshot omits signaling collections, skipped collections, and the
// collections that a repair will read anyway.
func (e *emitter) query(name reader.Namespace, renamed bool) *reader.Query {
	if !renamed && (e.leftToRepair[name] || e.settings.isSignal(name) || e.out.Repairs.Skipped(name.Table())) {
		return nil
	}
	return e.settings.query(name, renamed)
}

// skipped handles an event that is too large for the server to send. The document itself always fits into a response,
// so reading the collection again restores the lost change.
func (e *emitter) skipped(name reader.Namespace, cause error) error {
	warning := cdc.Warning{
		Fault:   cdc.OutdatedRows,
		Table:   name.Table(),
		Message: fmt.Sprintf("a change of %s was skipped, because MongoDB cannot send an event of its size", name),
	}
	if !e.out.Warnings.Tolerate(warning) {
		return warning.Fault.Stop(fmt.Errorf("%s: %w", name, cause))
	}
	return nil
}
