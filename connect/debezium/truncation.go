package debezium

import (
	"cmp"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
)

const dropTruncations = "ottla.drop.truncations"

// KeepTruncation is called by the worker for a record of a sink that Apply has dropped. It reports whether the record
// is a truncate event that a copy of the table needs. The event then loses its field source, as the rows have, or else
// a sink would take it for an event of another table than theirs.
//
// Without that field, the event deletes all rows of its topic. The error says that the topic may also have the rows of
// other tables, such as shards that a router has merged, because it is not named after the truncated table.
func (t *unwrapper) KeepTruncation(r *connect.Record, topic string) (keep bool, err error) {
	event := envelope(r)
	if !t.keepTruncations || event.Get("op") != "t" {
		return false, nil
	}
	table := sourceTable(event)
	isOwnTopic := table == "" || strings.HasSuffix(avroName("_"+topic, false), avroName("_"+table, false))
	if !isOwnTopic && !t.truncationsStated {
		err = fmt.Errorf("table %s was truncated, but its topic may also have the rows of other tables; set the "+
			"transform's %s=false to delete all rows of the topic, or to true to keep them", table, dropTruncations)
	}
	plan := reshape.Select(event.Schema, func(f connect.Field) bool { return f.Name != "source" })
	r.ValueSchema = plan.Schema
	r.Value = plan.Apply(event, false)
	return true, err
}

// sourceTable returns the name of an event's table or collection, or "".
func sourceTable(event *connect.Struct) string {
	source, _ := event.Get("source").(*connect.Struct)
	if source == nil {
		return ""
	}
	table, _ := source.Get("table").(string)
	collection, _ := source.Get("collection").(string)
	return cmp.Or(table, collection)
}

// KeepTruncation is that of ExtractNewRecordState.
func (t *documentUnwrapper) KeepTruncation(r *connect.Record, topic string) (bool, error) {
	return t.options.KeepTruncation(r, topic)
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
