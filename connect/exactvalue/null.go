package exactvalue

import (
	"bytes"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
)

// Protobuf has no null for an array or a map, so its converter writes an empty one. Here the stand-in belongs to the
// format, and not to the schema. The worker therefore adds these values to the header after it has encoded a record,
// and restores them right after it has decoded one. Connectors and transforms see only the null.

// NoteNulls adds fields of the record's value to the header as null. A path has the names that lead to a field. A field
// that already has an exact value keeps it.
func NoteNulls(r *connect.Record, paths [][]string) (err error) {
	var all change.Exacts
	if Has(r) {
		if all, err = parseHeader(r); err != nil {
			return err
		}
	}
	for _, path := range paths {
		path = append([]string{change.InValue}, path...)
		if len(all.Below(path...)) == 0 {
			all = append(all, change.Exact{Path: path, Null: true})
		}
	}
	setHeader(r, all)
	return nil
}

// RestoreNulls sets the fields that the header has as null, and removes them from the header. A value that a converter
// has left as bytes keeps its header.
func RestoreNulls(r *connect.Record) {
	i := slices.IndexFunc(r.Headers, isHeader)
	if i < 0 || !bytes.Contains(Bytes(r.Headers[i].Value), []byte(`"null"`)) {
		return
	}
	all, err := parseHeader(r)
	if err != nil { // the sink or the transform that reads the header reports it
		return
	}
	rest := all[:0]
	for _, e := range all {
		if _, found := fieldOf(r, e); found && e.Null {
			put(r, e.Path, nil)
		} else {
			rest = append(rest, e)
		}
	}
	if len(rest) < len(all) {
		setHeader(r, rest)
	}
}
