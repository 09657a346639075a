package postgres

import "ottla.dev/ottla/connect/internal/cdc"

// ALTER TABLE t ADD COLUMN n int DEFAULT 5 gives every existing row the value 5, but produces no change events. A sink
// that adds the column would not know how to fill it. This file takes the value from the catalog, and announces it in a
// header of the table's next record (cdc.OldValuesHeader).

// columnHistory holds the catalog's information about when a column was added or altered, and about its value in rows
// that existed before.
type columnHistory struct {
	// altered is set if the column was added or changed after its table was created.
	altered bool
	// missing is the value of the older rows, if ADD COLUMN has stored one instead of rewriting them.
	missing *string

	xid        uint32 // the transaction that added it, or last altered it
	hasMissing bool   // a missing value exists, even if the query did not read it
	hasDefault bool
	labelOIDs  []uint32 // of an enum, or an array or domain of one
	labelNames []string
}

// announceOldValues sets the header for the columns that may have been added. It announces the value of the older rows
// as a constant, as null (cdc.OldNull), or as unknown (nil).
func (t *task) announceOldValues(table *table) error {
	values := map[int]any{}
	for i, a := range table.relation.columns {
		decode := table.columns[i].decode
		switch {
		case decode == nil || !a.altered:
		case a.missing != nil:
			value, err := decode([]byte(*a.missing))
			if err != nil {
				value = nil
			}
			values[i] = value
		case a.expression == "" && !a.notNull:
			values[i] = cdc.OldNull{}
		default:
			// The default is volatile, or was set or dropped after the column was added.
			values[i] = nil
		}
	}
	return table.SetOldValues(values)
}
