package catalog

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Dependencies tells which entries read which. DROP … CASCADE follows them, and they show that a materialized view is
// outdated: after TRUNCATE rates, a view of rates still has the old rows, because no record has deleted them.
type Dependencies struct {
	entries      []Entry
	byID, byName map[string]*Entry
}

// DependenciesOf indexes the result of Catalog.Entries.
func DependenciesOf(entries []Entry) Dependencies {
	d := Dependencies{entries: entries, byID: map[string]*Entry{}, byName: map[string]*Entry{}}
	for i, e := range entries {
		if e.Kind != Insert {
			d.byID[e.ID] = &entries[i]
			d.byName[e.Name] = &entries[i]
		}
	}
	return d
}

// find returns the entry that a reference means, or else the entry that has taken its name, or nil.
func (d Dependencies) find(ref sql.Reference) *Entry {
	if e := d.byID[ref.ID]; e != nil {
		return e
	}
	return d.byName[ref.Name]
}

// references returns Entry.Reads. An entry without Reads has only the topics that its query reads, and several tables
// can have one topic, so the names in the statement decide.
func (d Dependencies) references(e *Entry) (refs []sql.Reference) {
	if e.Reads != nil || !e.IsQuery() {
		return e.Reads
	}
	for _, input := range d.entries {
		if input.Kind == Insert || !slices.Contains(e.Inputs, input.Table.Topic) {
			continue
		}
		if input.Kind == View || mentions(e.Text, input.Name) {
			refs = append(refs, sql.Reference{Name: input.Name})
		} else if o := input.Table.Origin; o != nil && mentions(e.Text, PlainName(o.Table)) { // see yieldNames
			refs = append(refs, sql.Reference{Name: PlainName(o.Table), ID: input.ID})
		}
	}
	return refs
}

func mentions(statement, name string) bool {
	s, err := syntax.ParseAt(statement, 0)
	return err == nil &&
		slices.ContainsFunc(s.Tables(), func(table string) bool { return strings.EqualFold(table, name) })
}

// Inputs returns the tables and views that an entry reads. For a query, they include the inputs of its plain views.
func (d Dependencies) Inputs(e Entry) (inputs []*Entry) {
	for _, ref := range d.references(&e) {
		if input := d.find(ref); input != nil && !slices.Contains(inputs, input) {
			inputs = append(inputs, input)
		}
	}
	return inputs
}

// Statement returns the text that would create an entry now. It differs from Entry.Text if a view that the entry reads
// has been renamed, because a rename does not write the entries of the readers.
func (d Dependencies) Statement(e Entry) string {
	return sql.WithCurrentNames(e.Text, e.Reads, func(id string) string {
		if input := d.byID[id]; input != nil && id != "" { // a plain topic has no ID
			return input.Name
		}
		return ""
	})
}

// Readers returns the entries that have e among their Inputs.
func (d Dependencies) Readers(e Entry) (readers []Entry) {
	for _, other := range d.entries {
		if slices.ContainsFunc(d.Inputs(other), func(input *Entry) bool { return input.ID == e.ID }) {
			readers = append(readers, other)
		}
	}
	return readers
}

// Cascade returns e and all entries that depend on it, each before its inputs. An interrupted DROP that keeps this order
// leaves no entry without its input.
func (d Dependencies) Cascade(e Entry) (ordered []Entry) {
	visited := map[string]bool{}
	var visit func(Entry)
	visit = func(e Entry) {
		if visited[e.ID] {
			return
		}
		visited[e.ID] = true
		for _, reader := range d.Readers(e) {
			visit(reader)
		}
		ordered = append(ordered, e)
	}
	visit(e)
	return ordered
}

// outdated returns Entry.Outdated of a materialized view.
func (d Dependencies) outdated(view *Entry) string {
	for _, ref := range d.references(view) {
		input := d.find(ref)
		if input == nil || input.ID == ref.ID && input.Revision == ref.Revision {
			continue
		}
		var cause string
		switch readID := view.InputIDs[input.Name]; {
		case input.Kind == PlainView:
			cause = "the view %s was replaced"
		case input.Kind == View && readID != nil && !slices.Equal(readID, input.TopicID):
			cause = "the materialized view %s was rebuilt"
		case input.Table.Start != nil:
			cause = "the table %s was emptied"
		default: // a table that was only declared again has the same records
			continue
		}
		return fmt.Sprintf(cause+"; run REFRESH MATERIALIZED VIEW %s", input.Name, syntax.Quote(view.Name))
	}
	return ""
}
