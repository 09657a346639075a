package connect

// A CapturedTable is a table or a collection from which a source would write change events.
type CapturedTable struct {
	Name  string // as the connector's filters match it
	Topic string // before any transform
	// Key is nil unless every row has one. Row is nil for documents.
	Key, Row *Schema
	Empty    bool
	// KeepHistory is why compaction would lose values of its rows, with the remedy, or "".
	KeepHistory string

	// Database, Schema and Table are the members db, schema and table (or collection) of the events' source.
	Database, Schema, Table string
	// Rows is the database's estimate, or 0 if it has none.
	Rows int64
	// Skipped is why the connector leaves the table out although its filters select it, with the remedy, or "".
	// Such a table may have no Key and no Row.
	Skipped string

	// Unqualified is the schema of the table that the database finds by the name Table alone, or "".
	Unqualified string
	Comparisons []ColumnRule
}

// A ColumnRule is a column whose values are text in the change events, but which its database does not compare by the
// bytes of that text.
type ColumnRule struct {
	Column string
	Rule   string // such as "the type citext"; SQL selects its collation by this text, so the wording is fixed
	// OnlyOrder means that values are equal only if their bytes are.
	OnlyOrder bool
}
