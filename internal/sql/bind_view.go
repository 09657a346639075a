package sql

import (
	"errors"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A plain view, such as CREATE VIEW paid AS SELECT * FROM orders WHERE status = 'paid', has no topic. The catalog keeps
// its statement, and the binder plans the view's query wherever FROM names the view, as it does for a query in WITH. So
// the reader of a plain view needs the right to read the view's inputs, and a materialized view has the steps of the
// plain view in its own plan.

// A Reference records that a view or a persistent query reads a topic, a table or another view. The catalog stores it.
type Reference struct {
	// Name is the input's name when the reader was created. ID finds the input after a rename; a plain topic has none.
	Name     string `json:"name"`
	ID       string `json:"id,omitempty"`
	Revision int64  `json:"revision,omitempty"` // see Table.Revision
	// Indirect means that the name is not in the reader's statement, but in a plain view that the statement uses.
	Indirect bool `json:"indirect,omitempty"`
	// Written is the name in the statement, with its schema, if the input is a captured table. A stored entry may lack
	// it.
	Written string `json:"written,omitempty"`
}

// statementText is the text that the spans of a plan refer to. Error messages and EXPLAIN quote expressions by their
// spans, so the statement of each plain view is appended when the view is first used. Copies of a binder share the
// text.
type statementText struct {
	source     string
	end        int                         // of the statement, or of the last view that has been appended
	plainViews map[string]syntax.Statement // by Table.ID
	references []Reference
	warnings   []string
	doubts     []string // the warnings that also apply to a reader of the result
}

// binderOf returns a binder that can only check a statement and report errors with positions. newQuery completes it for
// planning.
func binderOf(s syntax.Statement) *binder {
	return &binder{statementText: &statementText{source: s.Source, end: s.End}}
}

// parseView returns the statement of a plain view, with spans in t.source.
func (t *statementText) parseView(view Table) (syntax.Statement, error) {
	if s, found := t.plainViews[view.ID]; found {
		return s, nil
	}
	// The later statements of a script are left out, because a stored plan keeps everything up to t.end.
	source := t.source[:t.end] + ";\n" + view.Statement
	s, err := syntax.ParseAt(source, len(source)-len(view.Statement))
	if err != nil {
		return s, err
	}
	if s.Kind != syntax.CreatePlainView {
		return s, errors.New("its stored statement is not CREATE VIEW")
	}
	if t.plainViews == nil {
		t.plainViews = map[string]syntax.Statement{}
	}
	t.source = source
	t.end = len(source)
	t.plainViews[view.ID] = s
	return s, nil
}

// currentName follows a rename. dbt renames the view a to a__dbt_backup and creates a new a; as in PostgreSQL, a view
// whose statement has FROM a then still reads the old one.
// It returns "" if the name is not known from the statement's creation.
func (b *binder) currentName(qualifiers []syntax.Name, name syntax.Name, tables []Table) string {
	for _, ref := range referencesAs(b.knownNames, qualifiers, name) {
		i := slices.IndexFunc(tables, func(t Table) bool { return t.ID == ref.ID })
		// An indirect reference is a name in another view's statement, where the same name may mean another table.
		if i >= 0 && ref.ID != "" && !ref.Indirect {
			return tables[i].Name
		}
	}
	return ""
}

// referencesAs returns the references that a name in their statement stands for.
func referencesAs(reads []Reference, qualifiers []syntax.Name, name syntax.Name) []Reference {
	written := writtenName(qualifiers, name)
	var exact, unqualified []Reference
	for _, r := range reads {
		if r.Written == written {
			exact = append(exact, r)
		} else if r.Written == "" {
			unqualified = append(unqualified, r)
		}
	}
	if exact != nil || len(qualifiers) > 0 && !isPublic(qualifiers) {
		return exact
	}
	return named(unqualified, name, func(r Reference) string { return r.Name })
}

// WithCurrentNames returns a stored statement with the names that its inputs have now, so that it means the same
// without its references. nameOf returns the name of the table with an ID, or "".
func WithCurrentNames(statement string, reads []Reference, nameOf func(id string) string) string {
	isRenamed := func(r Reference) bool { return !r.Indirect && nameOf(r.ID) != "" && nameOf(r.ID) != r.Name }
	if !slices.ContainsFunc(reads, isRenamed) {
		return statement
	}
	s, err := syntax.ParseAt(statement, 0)
	if err != nil { // a newer release has written the statement
		return statement
	}
	return s.WithRenamedTables(func(qualifiers []syntax.Name, name syntax.Name) string {
		for _, ref := range referencesAs(reads, qualifiers, name) {
			if isRenamed(ref) {
				return nameOf(ref.ID)
			}
		}
		return ""
	})
}

// noteReference records that a name in FROM means t.
func (b *binder) noteReference(name, written string, t Table) {
	ref := Reference{Name: name, ID: t.ID, Revision: t.Revision, Indirect: len(b.openViews) > 0}
	if t.Origin != nil {
		ref.Name = t.Name
		ref.Written = written
	}
	if !slices.Contains(b.references, ref) {
		b.references = append(b.references, ref)
	}
}

// References returns the topics, tables and views that the query names, also through plain views.
func (q *Query) References() []Reference { return q.references }

// plainView binds the query of a view in the place of its name.
func (b *binder) plainView(view Table, name syntax.Name) (node, relation) {
	// CREATE OR REPLACE VIEW rejects a cycle, but two concurrent statements can each add half of one.
	if slices.Contains(b.openViews, view.ID) {
		b.failAs(sqlstate.InvalidTableDefinition, name.Span, "view %q reads itself", view.Name)
		return &single{}, relation{}
	}
	s, err := b.parseView(view)
	if err = errors.Join(view.checkSupported(), err); err != nil {
		b.failAs(sqlstate.InvalidTableDefinition, name.Span, "cannot read view %q: %v", view.Name, err)
		return &single{}, relation{}
	}

	// The view sees neither the WITH queries nor the outer columns of the statement that uses it.
	user := *b
	b.outer = nil
	b.knownNames = view.Reads
	b.openViews = append(slices.Clip(b.openViews), view.ID)
	// Whether subqueries run as nested loops depends on what the statement reads, and the view's own query decides
	// that.
	b.system.query = s.Query
	b.system.cachedSources = nil
	p := b.query(s.Query, nil)
	outputs := b.rename(p.outputs, s.Columns)
	b.outer = user.outer
	b.knownNames = user.knownNames
	b.openViews = user.openViews
	b.system.query = user.system.query
	b.system.cachedSources = user.system.cachedSources

	// A fault such as a column that an input has lost lies in text that the user has not sent, so mark the view's name.
	if fault, ok := errors.AsType[*syntax.Error](b.err); ok && fault.Start >= s.Start {
		b.err = syntax.CodedErrorf(fault.Code, b.source, name.Span, "in view %s: %s", view.Name, fault.Message)
	}
	return p.node, relation{name: name.Text, outputs: outputs}
}
