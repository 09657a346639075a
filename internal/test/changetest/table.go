package changetest

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
)

// ID is the key column of every table.
const ID = "id"

// The names of a column of History before and after the step Rename.
const (
	OldName = "note"
	NewName = "remark"
)

// Column is a column of a Table.
type Column struct {
	Name string
	Kind Kind
}

// Row has the text of each column that is not NULL.
type Row map[string]string

// Step is a kind of change.
type Step string

// The steps.
const (
	Insert    Step = "insert"
	Update    Step = "update"
	ChangeKey Step = "change of a key"
	Delete    Step = "delete"
	Truncate  Step = "truncation"
	Rename    Step = "renamed column"
	// Replay repeats the records from the first update on, as a writer does after a crash.
	Replay Step = "replay"
)

// Change is a step with its arguments.
type Change struct {
	Step Step
	ID   string // of the row that is updated or deleted
	Row  Row    // the new row, or the columns that are set
}

// Table is the first columns of a table, and all its changes.
type Table struct {
	Name    string
	Columns []Column
	Changes []Change
}

// History returns a table that goes through every step. Its updates leave a large value unchanged, which PostgreSQL
// then omits from its log.
func History() Table {
	insert := func(id, body string) Change {
		return Change{Step: Insert, Row: Row{ID: id, "stock": "1", OldName: "note " + id, "body": body}}
	}
	return Table{
		Name:    "history",
		Columns: []Column{{ID, Int32}, {"stock", Int32}, {OldName, Text}, {"body", Text}},
		Changes: []Change{
			insert("1", "truncated"),
			{Step: Truncate},
			insert("2", "untouched"),
			insert("3", "updated"),
			insert("4", largeText("updated")),
			insert("5", largeText("moved")),
			insert("6", "deleted"),
			{Step: Rename},
			{Step: Insert, Row: Row{ID: "7", "stock": "1", "body": "late"}},
			{Step: Update, ID: "3", Row: Row{"stock": "2"}},
			{Step: Update, ID: "4", Row: Row{"stock": "3"}},
			{Step: ChangeKey, ID: "5", Row: Row{ID: "8"}},
			{Step: Delete, ID: "6"},
			{Step: Update, ID: "3", Row: Row{"stock": "4"}},
			{Step: Replay},
		},
	}
}

// largeText returns a text that PostgreSQL cannot compress enough to keep it in its row.
func largeText(seed string) string {
	const length = 6000
	var text []byte
	for len(text) < length {
		text = fmt.Appendf(text, "%x", sha256.Sum256(append([]byte(seed), text...)))
	}
	return string(text)
}

// Limitations are the parts of the tables that a writer cannot express at all.
type Limitations struct {
	Kinds []Kind
	Steps []Step
	// Value reports whether the writer lacks a value of a kind that it has. It may be nil.
	Value func(kind Kind, text string, isNull bool) bool
}

// Within returns the table without the kinds and steps that a writer lacks. A value that the writer lacks is replaced
// by that of the first row.
func (t Table) Within(l Limitations) Table {
	result := Table{Name: t.Name}
	result.Columns = slices.DeleteFunc(slices.Clone(t.Columns), func(c Column) bool {
		return slices.Contains(l.Kinds, c.Kind)
	})
	for _, change := range t.Changes {
		if slices.Contains(l.Steps, change.Step) {
			continue
		}
		if change.Step == Insert {
			change.Row = l.restrict(change.Row, t.Changes[0].Row, result.Columns)
		}
		result.Changes = append(result.Changes, change)
	}
	return result
}

func (l Limitations) restrict(row, first Row, columns []Column) Row {
	result := Row{}
	for _, c := range columns {
		text, has := row[c.Name]
		switch {
		case l.Value != nil && l.Value(c.Kind, text, !has):
			result[c.Name] = first[c.Name]
		case has:
			result[c.Name] = text
		}
	}
	return result
}

// State is the content of a table.
type State struct {
	Columns []Column
	Rows    map[string]Row // by ID
}

// After returns the content of the table after its first n changes.
func (t Table) After(n int) State {
	s := State{Columns: slices.Clone(t.Columns), Rows: map[string]Row{}}
	for _, change := range t.Changes[:n] {
		switch change.Step {
		case Insert, Update, ChangeKey:
			row := Row{}
			maps.Copy(row, s.Rows[change.ID])
			maps.Copy(row, change.Row)
			delete(s.Rows, change.ID)
			s.Rows[row[ID]] = row
		case Delete:
			delete(s.Rows, change.ID)
		case Truncate:
			clear(s.Rows)
		case Rename:
			s.rename()
		case Replay:
		}
	}
	return s
}

// Final returns the content of the table after all changes.
func (t Table) Final() State { return t.After(len(t.Changes)) }

func (s State) rename() {
	s.Columns[slices.Index(s.Columns, Column{OldName, Text})].Name = NewName
	for _, row := range s.Rows {
		if text, has := row[OldName]; has {
			row[NewName] = text
			delete(row, OldName)
		}
	}
}
