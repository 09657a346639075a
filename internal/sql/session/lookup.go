package session

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/kafka"
	"ottla.dev/ottla/internal/sql/syntax"
)

// lookupShare is the part of a query's memory that the records of one lookup may take: a quarter.
const lookupShare = 4

// definitions are the topics and tables that a user has found. They are never modified.
type definitions struct {
	topics   []string
	tables   []sql.Table
	inserted []string // see call.inserted
	dropped  catalog.DroppedTables
	catalog  *fetch.Topic
	watch    index.Watch
	// incomplete definitions are not kept, so that each statement warns of the loss.
	incomplete bool
}

// usesIndexes reports whether the session makes lookups, and so keeps its definitions.
func (s *Session) usesIndexes() bool { return s.Indexes != nil && s.KeepClient }

// keptTables is visibleTables for a session that keeps its definitions. It reads the catalog only if that has changed.
func (c *call) keptTables(ctx context.Context, topics []string) ([]sql.Table, error) {
	if !c.listsCatalog(ctx, topics) {
		c.known.Store(nil)
		return nil, nil
	}
	d := definitions{}
	if known := c.known.Load(); known != nil && c.isCurrent(ctx, known) {
		d = *known
	} else {
		c.known.Store(nil)
		err := c.readDefinitions(ctx, &d)
		if errors.Is(err, kerr.TopicAuthorizationFailed) { // see visibleCatalog
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		c.samples.clear() // a view may have been created again, with other types
	}
	d.topics = topics
	c.inserted = d.inserted
	c.dropped = d.dropped
	if !d.incomplete {
		c.known.Store(&d)
	}
	return d.tables, nil
}

func (c *call) isCurrent(ctx context.Context, d *definitions) bool {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	result := d.catalog.Fetch(ctx, 0, fetch.At(d.watch.End), fetch.Options{MaxBytes: 1})
	return result.Err == nil && result.LastStable == d.watch.End
}

func (c *call) readDefinitions(ctx context.Context, d *definitions) error {
	// The ID comes first. If the catalog is replaced in between, the definitions count as outdated.
	d.catalog = fetch.NewTopic(fetch.Via(c.client), catalog.Topic)
	err := c.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		return d.catalog.Refresh(ctx)
	})
	if err != nil {
		return fmt.Errorf("cannot read the catalog of SQL views: %w", err)
	}
	found, err := c.readCatalog(ctx)
	if err != nil {
		return err
	}
	d.tables = found.Tables()
	d.inserted = found.InsertTargets()
	d.dropped = found.Dropped()
	d.incomplete = found.Gap != nil
	d.watch = index.Watch{Topic: catalog.Topic, ID: d.catalog.Metadata().ID, End: found.Next}
	return nil
}

// plan prepares a query. It first tries the definitions that the session already has, which succeeds if the query
// makes only lookups and those confirm the definitions. Such a query takes one request to each leader.
func (c *call) plan(ctx context.Context, statement syntax.Statement) (*sql.Query, error) {
	if c.tx != nil && c.tx.Pending() {
		return sql.Prepare(ctx, statement, c.withPendingRows(statement))
	}
	if !c.usesIndexes() {
		return sql.Prepare(ctx, statement, c.options)
	}
	o := c.options
	if o.Snapshot != nil {
		o.Source = snapshotSource{Source: c.source(), call: c}
		return sql.Prepare(ctx, statement, o)
	}
	if known := c.known.Load(); known != nil && statement.Kind == syntax.SelectStatement && !o.Follow {
		source := &knownSource{call: c, definitions: known}
		q, err := c.planKnown(ctx, statement, source)
		if err == nil || source.failed {
			return q, err
		}
	}
	o.Source = indexedSource{Source: o.Source, call: c}
	return sql.Prepare(ctx, statement, o)
}

// needsScan reports whether a scan can follow an error of a lookup.
func needsScan(err error) bool {
	return errors.Is(err, index.ErrUnavailable) || errors.Is(err, index.ErrTooMany) ||
		errors.Is(err, index.ErrMixedOrigins) || errors.Is(err, index.ErrUnreadable)
}

// knownSource has the topics of earlier definitions, and opens only lookups.
type knownSource struct {
	call        *call
	definitions *definitions
	failed      bool // a lookup has failed for a reason that planning again does not remove
}

var errNoLookup = errors.New("the query scans a topic")

func (s *knownSource) Topics(context.Context) ([]string, error) { return s.definitions.topics, nil }

func (s *knownSource) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	if req.Lookup == nil {
		return nil, errNoLookup
	}
	reader, err := s.call.lookup(ctx, req, s.definitions.watch)
	s.failed = err != nil && !needsScan(err) && !errors.Is(err, index.ErrChanged)
	return reader, err
}

// indexedSource makes lookups where it can, and otherwise scans.
type indexedSource struct {
	sql.Source
	call *call
}

func (s indexedSource) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	if req.Lookup == nil {
		return s.Source.Open(ctx, req)
	}
	reader, err := s.call.lookup(ctx, req, index.Watch{})
	if errors.Is(err, index.ErrUnavailable) {
		s.call.options.Warn(fmt.Sprintf("topic %s is scanned, because it has %v", req.Topic, err))
	}
	if needsScan(err) {
		return s.Source.Open(ctx, req)
	}
	return reader, err
}

// snapshotSource makes a lookup only if the topic is still as the transaction first read it, because an index has
// only the latest records. That first read is a scan, by which later scans notice compaction.
type snapshotSource struct {
	*kafka.Source
	call *call
}

func (s snapshotSource) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	if req.Lookup == nil || !req.Snapshot.Has(req.Topic) {
		return s.Source.Open(ctx, req)
	}
	// After any error, the scan either succeeds or explains it.
	if reader, err := s.call.lookup(ctx, req, index.Watch{}); err == nil {
		if unchanged, _ := s.IsUnchanged(ctx, req); unchanged {
			return reader, nil
		}
		reader.Close()
	}
	return s.Source.Open(ctx, req)
}
