package iceberg

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
)

// restoreValues gives the fields of a record the values and the types that its headers have for them.
func restoreValues(r *connect.SinkRecord) error {
	key := r.Key
	err := exactvalue.Replace(&r.Record, func(f exactvalue.Field) (any, error) {
		switch {
		// The database considers 1.5 and 1.50 one key, but as strings they would be two rows. Without a schema, the
		// stand-in also decides the type of a new column.
		case f.Equivalent && (f.Schema == nil || len(f.Path) == 1 || member(key, f.Name()) != nil):
			return f.StandIn, nil
		default:
			return f.Value, nil
		}
	})
	if err != nil {
		return badRecord(err)
	}
	// The rows of Ottla's materialized views are schemaless JSON, and have their SQL types in a header.
	return restoreKinds(r)
}
