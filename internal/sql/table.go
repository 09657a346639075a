package sql

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// Table is the definition of a view or a declared table, which the catalog stores as JSON. CREATE TABLE orders (id int
// PRIMARY KEY, total numeric) holds no data itself: it declares how the records of a topic are read as rows, here with
// two typed columns, and only the last record of each id.
//
// Clients of several releases share the catalog, and a client that ignored a part of a definition would return wrong
// rows. So such a client rejects the table; see Unsupported.
type Table struct {
	Name    string        `json:"-"`
	Topic   string        `json:"topic"`
	Columns []TableColumn `json:"columns"`
	// View is set for a materialized view.
	View bool `json:"-"`
	// ID distinguishes the table from earlier tables with the same name. It is empty if the catalog is not known.
	ID string `json:"-"`
	// Keyed means that the topic belongs to a view whose rows change: a row is the last record of a key.
	Keyed bool `json:"keyed,omitempty"`
	// PrimaryKey names the columns that identify a row of a declared table.
	PrimaryKey []string `json:"primary_key,omitempty"`

	// Format is FormatDebezium, or "" if each record is a row.
	Format string `json:"format,omitempty"`
	// HasSchema means that the table has the format avro or protobuf, so that INSERT writes with a registered schema.
	// It is not stored, because readers do not need it; see RecallFormat.
	HasSchema bool `json:"-"`
	// OnlyEvents means that the topic has change events, so that any other record counts as broken.
	OnlyEvents bool `json:"only_events,omitempty"`
	// InferredColumns and InferredKey mean that each query takes the columns, or the key, from the newest record. The
	// stored columns and key apply while the topic is empty.
	InferredColumns bool `json:"inferred_columns,omitempty"`
	InferredKey     bool `json:"inferred_key,omitempty"`
	// Placeholder is the connector's unavailable.value.placeholder, if that is not the default.
	Placeholder string `json:"placeholder,omitempty"`
	// ValueFormat is set if a record's whole value is the only column outside the key; see table_scalar.go.
	ValueFormat string `json:"value_format,omitempty"`
	// Partial means that the table may lack the rows whose records have been deleted from the topic.
	Partial bool `json:"partial,omitempty"`

	// Unsupported is the part of the stored definition that this release does not know, or "".
	Unsupported string `json:"-"`

	// ViewKey names the members of the record keys of a Keyed view, if they all are columns.
	ViewKey []string `json:"view_key,omitempty"`

	// Start is set if the table has been emptied.
	Start *Start `json:"start,omitempty"`
	// Revision counts how often the table has been truncated, or the plain view replaced.
	Revision int64 `json:"-"`
	// Statement is the CREATE VIEW of a plain view, which has no Topic. Reads has the names in that statement.
	Statement string      `json:"-"`
	Reads     []Reference `json:"-"`

	// Origin is set for a table of change events whose table in the database is known.
	Origin *Origin `json:"-"`
	// KeepsName means that a user has chosen the name, which then stays even if it means another table in the database.
	KeepsName bool `json:"-"`
	// Rules has the columns of a materialized view whose text a captured database compares in its own way.
	Rules map[string]*ForeignRule `json:"-"`
	// Shown has the columns of a materialized view with the types that clients see; see table_shown.go. It is nil if
	// the plan has all types, and in some stored definitions.
	Shown []TableColumn `json:"-"`
	// Doubts are the warnings that the stored plan of a view, or of a view which it reads, compares such text by bytes.
	Doubts []string `json:"-"`

	// Current sets these from the newest schema. filled names the columns with a default or NOT NULL, and offsetless
	// the timetz columns, whose change events lack the zone's offset.
	filled, offsetless []string
	// columnsTime is the timestamp, in milliseconds, of the record from which Current has inferred the columns.
	columnsTime int64
}

// FormatDebezium is the format of a table whose topic a change data capture connector writes.
const FormatDebezium = "debezium"

// AcceptPartial is how a user sets Table.Partial.
const AcceptPartial = "create the SQL table again with the option partial = 'true'"

// DocumentColumn is the column of a table of MongoDB's change events that has the whole document.
const DocumentColumn = "document"

// TableColumn is a column of a Table.
type TableColumn struct {
	Name   string `json:"name,omitempty"`
	Star   bool   `json:"star,omitempty"`
	Type   string `json:"type,omitempty"`   // of a declared table
	Result string `json:"result,omitempty"` // the type of a view's column, if it is known
	Quoted bool   `json:"quoted,omitempty"` // the name of a declared column matches only as written
	// NotNull makes INSERT reject NULL. A producer can still write a record without the field.
	NotNull bool `json:"not_null,omitempty"`

	widened bool // it was declared as a smaller integer than its Type; see RecallIntegers
}

// guardType is the type of a dummy first column that some stored definitions have. It is no column of the table.
const guardType = "change table"

// storedTable is a Table without its methods.
type storedTable Table

// UnmarshalJSON reads a stored definition. A definition with parts from a newer release is no error here, so that the
// table can be listed and dropped. checkSupported keeps queries from reading it.
func (t *Table) UnmarshalJSON(data []byte) error {
	if err := json.Unmarshal(data, (*storedTable)(t)); err != nil {
		return err
	}
	t.Columns = slices.DeleteFunc(t.Columns, func(c TableColumn) bool { return c.Type == guardType })
	// The second, strict pass only detects unknown fields.
	if err := unmarshalKnown(data, new(storedTable)); err != nil {
		t.Unsupported = err.Error()
	} else if t.Format != "" && t.Format != FormatDebezium {
		t.Unsupported = fmt.Sprintf("unknown format %q", t.Format)
	} else if err := t.rowFormat().checkValueFormat(); err != nil {
		t.Unsupported = err.Error()
	}
	return nil
}

// checkSupported returns an error if this release would misread the table.
func (t Table) checkSupported() error {
	unknown := t.Unsupported
	for _, c := range t.Columns {
		if _, err := value.ParseType(c.Type); c.Type != "" && err != nil {
			unknown = cmp.Or(unknown, fmt.Sprintf("unknown type %q", c.Type))
		}
	}
	if unknown == "" {
		return nil
	}
	return fmt.Errorf("%s in the stored definition of %q; if a newer release wrote it, upgrade this client",
		unknown, t.Name)
}

// IsVisible reports whether a user who may describe these topics can name the table.
func (t Table) IsVisible(topics []string) bool {
	// A plain view has no topic. Its inputs are checked when its query is planned.
	return t.Statement != "" || slices.Contains(topics, t.Topic)
}

// hasNotNull reports whether a column is declared NOT NULL.
func (t Table) hasNotNull() bool {
	return slices.ContainsFunc(t.Columns, func(c TableColumn) bool { return c.NotNull })
}

// isPseudo reports whether a column of a declared table is a pseudo-column of its topic, and not a field.
func (t Table) isPseudo(c TableColumn) bool {
	// An inferred column comes from the schema, so it is a field even if it is named _key.
	return !t.InferredColumns && slices.Contains(PseudoColumns(), c.Name)
}

// rowFormat returns the part of the definition that the decoder of a declared table needs.
func (t Table) rowFormat() *rowFormat {
	return &rowFormat{
		Columns:     slices.DeleteFunc(slices.Clone(t.Columns), t.isPseudo),
		PrimaryKey:  t.PrimaryKey,
		Debezium:    t.Format == FormatDebezium,
		OnlyEvents:  t.OnlyEvents,
		Inferred:    t.InferredColumns,
		Placeholder: t.Placeholder,
		ValueFormat: t.ValueFormat,
		Exact:       t.Format == FormatDebezium,
		Filled:      t.filled,
		Offsetless:  t.offsetless,
	}
}
