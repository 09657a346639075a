package sink

import (
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/data/change"
)

const placeholderProperty = "unavailable.value.placeholder"

// unchangedFields returns the names of a row's fields that have the placeholder of an unchanged large value.
func unchangedFields(p *change.Placeholder, row bson.D) (names []string) {
	for _, field := range row {
		if change.IsUnchanged(cdc.Values{}, p, fromBSON(field.Value, false)) {
			names = append(names, field.Key)
		}
	}
	return names
}

// fromBSON undoes toBSON for the values that can be a placeholder. With whole, it does so for every document.
func fromBSON(value any, whole bool) any {
	switch v := value.(type) {
	case bson.Binary:
		return v.Data
	case bson.D:
		if len(v) == 1 || whole {
			members := make(connect.Map, len(v))
			for i, field := range v {
				members[i] = connect.Entry{Key: field.Key, Value: fromBSON(field.Value, whole)}
			}
			return members
		}
	case bson.A:
		if len(v) == 1 {
			return []any{fromBSON(v[0], whole)}
		}
		return []any(v)
	}
	return value
}

// keepUnchanged makes the write of a row's change event keep the values that the event leaves out.
func keepUnchanged(w *write, r *record, code change.Code) error {
	moved := slices.ContainsFunc(r.Headers, func(h connect.Header) bool { return h.Name == change.OldKeyHeader })
	if !code.MayOmitValues(moved) {
		return nil
	}
	w.kept = unchangedFields(r.placeholder, w.document)
	if moved && w.kept != nil { // the delete event before this one has removed the value
		return fmt.Errorf("a row whose key has changed lacks the value of column %q; set REPLICA IDENTITY FULL on "+
			"the source table, skip the record, and run `ottla connect snapshot`", w.kept[0])
	}
	return nil
}

// unknownValueMark starts the text that a pipeline fails to convert if the stored document lacks an unchanged value.
// An update has no other way to fail on a condition, and a bulk write does not report which filters have matched.
const unknownValueMark = "__ottla_unknown_value:"

// lacksValue reports whether a write has failed at unknownValueMark.
func lacksValue(e mongo.WriteError) bool {
	const conversionFailure = 241
	return e.Code == conversionFailure && strings.Contains(e.Message, unknownValueMark)
}

func errUnknownValue(n reader.Namespace) error {
	return fmt.Errorf("the update leaves out an unchanged large value, and %s does not have it; "+
		"unless a later record deletes the row, read its table again with `ottla connect snapshot`", n)
}

// keepingPipeline returns an update that replaces a document, but keeps some of its fields. It fails if there is no
// such document or field. Without a replacement, it only checks that.
func keepingPipeline(replacement bson.Raw, kept []string) bson.A {
	fields := bson.D{
		{Key: "input", Value: bsondoc.Of("$objectToArray", "$$ROOT")},
		// A path could not name a field that has a dot.
		{Key: "cond", Value: bsondoc.Of("$in", bson.A{"$$this.k", bsondoc.Of("$literal", kept)})},
	}
	stored := bsondoc.Of("$filter", fields)
	var result any = "$$ROOT"
	if replacement != nil {
		result = bsondoc.Of("$mergeObjects", bson.A{
			bsondoc.Of("_id", "$_id"),
			bsondoc.Of("$literal", replacement),
			bsondoc.Of("$arrayToObject", stored),
		})
	}
	complete := bsondoc.Of("$eq", bson.A{bsondoc.Of("$size", stored), len(kept)})
	// The server would evaluate a constant, and so fail, for every document.
	fail := bsondoc.Of("$toInt", bsondoc.Of("$concat", bson.A{unknownValueMark, bsondoc.Of("$type", "$_id")}))
	return bson.A{bsondoc.Of("$replaceWith", bsondoc.Of("$cond", bson.A{complete, result, fail}))}
}
