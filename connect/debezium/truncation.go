package debezium

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
)

const dropTruncations = "ottla.drop.truncations"

// KeepTruncation is called by the worker for a record of a sink that Apply has dropped. It reports whether the record
// is a truncate event that a copy of the table needs. The event then loses its field source, as the rows have, or else
// a sink would take it for an event of another table than theirs.
func (t *unwrapper) KeepTruncation(r *connect.Record) bool {
	event := envelope(r)
	if !t.keepTruncations || event.Get("op") != "t" {
		return false
	}
	plan := reshape.Select(event.Schema, func(f connect.Field) bool { return f.Name != "source" })
	r.ValueSchema = plan.Schema
	r.Value = plan.Apply(event, false)
	return true
}

// KeepTruncation is that of ExtractNewRecordState.
func (t *documentUnwrapper) KeepTruncation(r *connect.Record) bool {
	return t.options.KeepTruncation(r)
}

func earlierDefaults() []connect.EarlierDefault {
	return []connect.EarlierDefault{{
		Version:  1,
		Property: dropTruncations,
		Value:    "true",
		Applies: func(connector connect.Config) bool {
			properties := connector.Original()
			isSink := properties["topics"] != "" || properties["topics.regex"] != ""
			return isSink
		},
		Risk: "a copy of a table keeps its truncated rows",
	}}
}
