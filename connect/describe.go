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
}
