package catalog

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A capture stores the origin of each topic for which it has declared a table. The record outlasts DROP TABLE, which is
// how the capture tells a dropped table from a new one.
//
// The origins also correct names. The SQL table orders may be archive.orders, because its stored name was chosen in
// alphabetical order, or because public.orders was created later. The catalog then shows it as archive_orders.

// originPrefix starts the key of an origin's record, and the topic's name follows.
const originPrefix = "/captured/"

// applyOrigin reports whether r is the record of an origin, and applies it if so.
func (c *Catalog) applyOrigin(r *kgo.Record) bool {
	topic, found := strings.CutPrefix(string(r.Key), originPrefix)
	if found {
		delete(c.origins, topic)
		if origin := new(sql.Origin); json.Unmarshal(r.Value, origin) == nil {
			c.origins[topic] = origin
		}
	}
	return found
}

// Origins returns the stored origins by topic.
func (c *Catalog) Origins() map[string]*sql.Origin { return maps.Clone(c.origins) }

// WriteOrigins stores origins by topic. A nil origin removes the stored one.
func WriteOrigins(ctx context.Context, connect statetopic.Connect, origins map[string]*sql.Origin) error {
	var records []*kgo.Record
	for topic, origin := range origins {
		r := &kgo.Record{Topic: Topic, Key: []byte(originPrefix + topic)}
		if origin != nil {
			r.Value, _ = json.Marshal(origin) // strings always encode
		}
		records = append(records, r)
	}
	if len(records) == 0 {
		return nil
	}
	return statetopic.Append(ctx, connect, records[0], records[1:]...)
}

// PlainName returns a table's name with _ for each character that the name of a SQL table cannot have without quotes.
func PlainName(name string) string {
	return strings.Map(func(r rune) rune {
		if (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9') {
			return r
		}
		return '_'
	}, name)
}

// StoredName returns the name in the entry's record. It differs from Name if the name means another table.
func (e *Entry) StoredName() string {
	if e.storedName != "" {
		return e.storedName
	}
	return e.Name
}

// UnderOwnName returns the entry for a record that has Name.
func (e Entry) UnderOwnName() Entry {
	e.storedName = ""
	return e
}

// A bareName is a name without a schema in the database of a connector.
type bareName struct{ connector, table string }

// defaultTables has the entries that their databases find without a schema.
type defaultTables map[bareName]*Entry

// addOrigins sets the origin of each table of change events.
func (c *Catalog) addOrigins(entries []Entry) defaultTables {
	defaults := defaultTables{}
	for i := range entries {
		t := &entries[i].Table
		if entries[i].Kind != Table || t.Format != sql.FormatDebezium {
			continue
		}
		if t.Origin = c.origins[t.Topic]; t.Origin == nil {
			t.Origin = sql.OriginOfTopic(t.Topic)
		}
		if t.Origin == nil || !t.Origin.IsDefault() {
			continue
		}
		if name := (bareName{t.Origin.Connector, t.Origin.Table}); defaults[name] == nil || !t.KeepsName {
			defaults[name] = &entries[i]
		}
	}
	return defaults
}

// rival returns the other table that a name means in the database of a captured table, or nil.
func (d defaultTables) rival(of *Entry, name string) *Entry {
	o := of.Table.Origin
	if o == nil || of.KeepsName {
		return nil
	}
	if other := d[bareName{o.Connector, name}]; other != nil && other.Table.Topic != of.Table.Topic {
		return other
	}
	return nil
}

// yieldNames renames each captured table whose name means another table in its database.
func (d defaultTables) yieldNames(entries []Entry) {
	for i := range entries {
		e := &entries[i]
		o := e.Table.Origin
		isShadowed := o != nil && !e.KeepsName && o.IsShadowed() && e.Name == PlainName(o.Table)
		if !isShadowed && d.rival(e, e.Name) == nil {
			continue
		}
		name := PlainName(o.Schema) + "_" + e.Name
		if slices.ContainsFunc(entries, func(other Entry) bool { return strings.EqualFold(other.Name, name) }) {
			name += "_" + e.ID
		}
		if s, err := syntax.ParseAt(e.Text, 0); err == nil {
			e.Text = e.Text[:s.Name.Start] + syntax.Quote(name) + e.Text[s.Name.End:]
		}
		e.storedName = e.Name
		e.Name = name
		e.Table.Name = name
	}
}

// correctReads handles a stored view whose FROM orders is bound to archive.orders, although public.orders was captured
// too. A plain view reads the right table from now on. A materialized view has the wrong rows, so it is outdated. As in
// the database, a view that is older than the right table keeps its table. So does a view that reads both tables,
// because its author has told them apart.
func (d defaultTables) correctReads(view *Entry, dependencies Dependencies) {
	inputs := dependencies.Inputs(*view)
	reads := slices.Clone(dependencies.references(view))
	for i, ref := range reads {
		input := dependencies.find(ref)
		if input == nil || ref.Written != "" {
			continue
		}
		meant := d.rival(input, ref.Name)
		if meant == nil || meant.Created > view.Created || slices.Contains(inputs, meant) {
			continue
		}
		reads[i].ID = meant.ID
		if view.Reads != nil {
			view.Reads = reads
		}
		if view.Kind == PlainView {
			view.Table.Reads = reads
			continue
		}
		view.Outdated = fmt.Sprintf("it has the rows of %s, but %s means %s; run REFRESH MATERIALIZED VIEW %s",
			input.Table.Origin, syntax.Quote(ref.Name), meant.Table.Origin, syntax.Quote(view.Name))
	}
}
