package session

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file brings the catalog up to date with the tables of a change capture. `ottla connect capture` does that for
// the tables that it adds, and the connector's worker whenever the database's tables change. Both may do it at the
// same time: they choose the same names and IDs, so they write the same records. capture_plan.go decides what to write.

// A DeclaredTable is the outcome of DeclareCaptured for one table.
type DeclaredTable struct {
	Name    string // in SQL
	Source  restclient.CapturedTable
	Created bool
	// FormerName is set if the table has been renamed, because that name means another table in the database.
	FormerName string
	Err        error // why it could not be created
}

// DeclareCaptured creates the missing SQL tables of a capture, and stores what the database says about its tables. It
// returns the tables that the capture has or should have in SQL, also with an error. progress may be nil.
//
// With o.Registry, it checks a new table against the records of its topic, and passes its findings to o.Warn.
func (s *Session) DeclareCaptured(
	ctx context.Context, capture restclient.Capture, o sql.Options, progress func(done, total int),
) ([]DeclaredTable, error) {
	c, err := s.begin(o)
	if err != nil {
		return nil, err
	}
	defer c.end()
	topics, err := c.options.Source.Topics(ctx)
	if err != nil {
		return nil, err
	}
	// An adopted capture may have been made without SQL, and by a user who has no access to the catalog.
	if capture.Adopted && !capture.HasRequests() && !slices.Contains(topics, catalog.Topic) {
		return nil, nil
	}
	current, err := c.catalogToChange(ctx)
	if err != nil {
		return nil, err
	}
	plan := planCapture(capture, current.Origins(), current.Entries(), topics)
	if len(plan.origins)+len(plan.missing) > 0 {
		if current, err = c.storeOrigins(ctx, plan.origins); err != nil {
			return nil, err
		}
	}
	entries := current.Entries()
	declared, err := c.updateCaptured(ctx, capture, entries, topics)
	if err != nil || len(plan.missing) == 0 {
		return declared, err
	}
	created, err := c.createCaptured(ctx, plan.missing, entries, topics, progress)
	return append(declared, created...), err
}

// storeOrigins returns the catalog with the new origins.
func (c *call) storeOrigins(ctx context.Context, origins map[string]*sql.Origin) (*catalog.Catalog, error) {
	if _, err := c.prepareCatalog(ctx); err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if err := catalog.WriteOrigins(limited, c.Connect, origins); err != nil {
		return nil, err
	}
	return c.readCatalog(ctx)
}

// updateCaptured stores the new names and columns of the tables that exist.
func (c *call) updateCaptured(
	ctx context.Context, capture restclient.Capture, entries []catalog.Entry, topics []string,
) (declared []DeclaredTable, _ error) {
	byTopic := tablesByTopic(entries)
	for _, t := range capture.Tables {
		old, found := byTopic[t.Topic]
		if !found {
			continue
		}
		e := old.UnderOwnName()
		// Queries take the columns from the newest record. A migration of an empty table gives no record.
		if t.Empty && t.Skipped == "" && e.Table.InferredKey {
			if now, err := c.planCaptured(ctx, e.Name, t, topics, false); err == nil {
				e.Table.Columns = now.Table.Columns
				e.Table.PrimaryKey = now.Table.PrimaryKey
			}
		}
		result := DeclaredTable{Name: e.Name, Source: t}
		// Writing an entry of a newer release again would lose its unknown parts.
		if !reflect.DeepEqual(e, old) && old.Table.Unsupported == "" {
			if _, err := c.write(ctx, e, false); err != nil {
				return declared, err
			}
			// As in renameView, a crash between the two records loses no table.
			if old.StoredName() != e.Name {
				result.FormerName = old.StoredName()
				if _, err := c.write(ctx, old, true); err != nil {
					return declared, err
				}
			}
		}
		declared = append(declared, result)
	}
	return declared, nil
}

// createCaptured lists the topics and reads the catalog once for all tables. Doing so for each, as CREATE TABLE does,
// would take minutes for 1,000 tables.
func (c *call) createCaptured(
	ctx context.Context, missing []missingTable, entries []catalog.Entry, topics []string, progress func(int, int),
) (created []DeclaredTable, _ error) {
	names := chooseNames(missing, entries, topics)
	written := make([]catalog.Entry, len(missing))
	for i, t := range missing {
		result := DeclaredTable{Name: names[i], Source: t.CapturedTable}
		written[i], result.Err = c.planCaptured(ctx, names[i], t.CapturedTable, topics, c.options.Registry != nil)
		if result.Err == nil {
			if _, err := c.write(ctx, written[i], false); err != nil {
				return created, err
			}
			result.Created = true
		}
		created = append(created, result)
		if progress != nil {
			progress(i+1, len(missing))
		}
	}

	entries, err := c.readEntries(ctx)
	if err != nil {
		return created, err
	}
	// An origin without a table means that the table was dropped, so the origin follows the table.
	origins := map[string]*sql.Origin{}
	for i, t := range missing {
		// The catalog guesses an origin that is not stored yet, and may show the table under another name meanwhile.
		hasID := func(e catalog.Entry) bool { return e.ID == written[i].ID }
		if created[i].Err == nil && !slices.ContainsFunc(entries, hasID) {
			created[i].Err = c.confirm(ctx, written[i], entries)
		}
		if created[i].Created = created[i].Err == nil; created[i].Created {
			origins[t.Topic] = t.origin
		}
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return created, catalog.WriteOrigins(ctx, c.Connect, origins)
}

// planCaptured returns the entry of a captured table. Its statement declares no columns of rows, so that the table
// follows the migrations of its source.
func (c *call) planCaptured(
	ctx context.Context, name string, source restclient.CapturedTable, topics []string, readsRecords bool,
) (catalog.Entry, error) {
	columns := ""
	if source.Row == nil {
		columns = " (id text PRIMARY KEY, " + sql.DocumentColumn + " jsonb)"
	}
	s, err := syntax.ParseAt(fmt.Sprintf("CREATE TABLE %s%s WITH (topic = '%s', format = 'debezium')",
		syntax.Quote(name), columns, strings.ReplaceAll(source.Topic, "'", "''")), 0)
	if err != nil {
		return catalog.Entry{}, err
	}
	t, err := sql.DeclareTable(s, topics)
	if err = cmp.Or(err, checkName(s, t.Name)); err != nil {
		return catalog.Entry{}, err
	}
	inspector := &call{Session: c.Session, client: c.client, options: c.options}
	inspector.options.Registry = withSchemasOf(source, c.options.Registry)
	if !readsRecords {
		inspector.options.Source = emptyTopics{}
		inspector.options.Warn = func(string) {}
	}
	t, err = inspector.inspectTable(ctx, s, t)
	e := c.newEntry(catalog.Table, s, t)
	digest := sha256.Sum256([]byte(source.Topic))
	e.ID = strings.ToLower(base32.StdEncoding.EncodeToString(digest[:])[:len(e.ID)])
	return e, err
}

// withSchemasOf returns a registry whose latest schemas are those of a table, because its topic may have no record yet.
func withSchemasOf(t restclient.CapturedTable, others decode.Registry) decode.Registry {
	return func(lookup decode.Lookup) (*decode.Codec, error) {
		if !lookup.Latest {
			return others(lookup)
		}
		schema := t.Row
		if lookup.Subject == t.Topic+"-key" {
			schema = t.Key
		}
		if schema == nil {
			return nil, errors.New("documents have no schema")
		}
		example := &kgo.Record{Value: fmt.Appendf(nil, `{"schema":%s,"payload":{}}`, schema)}
		p, err := decode.New(nil, lookup.Subject).Value(example)
		return &decode.Codec{Format: p.Format, Schema: p.Schema}, err
	}
}

// emptyTopics is a sql.Source, and its own sql.Reader, in which no topic has records.
type emptyTopics struct{}

func (emptyTopics) Topics(context.Context) ([]string, error)                { return nil, nil }
func (e emptyTopics) Open(context.Context, sql.Request) (sql.Reader, error) { return e, nil }
func (emptyTopics) Extent() (selected, partitions int, offsets int64)       { return 0, 0, 0 }
func (emptyTopics) Poll(context.Context) (sql.Fetch, error)                 { return sql.Fetch{}, nil }
func (emptyTopics) Close()                                                  {}
