package postgres

import "ottla.dev/ottla/connect/internal/cdc"

// A columnHistory is what the catalog shows of the rows that are older than a column.
type columnHistory struct {
	// altered is set if the column was added or changed after its table was created.
	altered bool
	// missing is the value of the older rows, if ADD COLUMN has stored one instead of rewriting them.
	missing *string

	xid        uint32 // the transaction that added it, or last altered it
	hasMissing bool   // also if missing was not read
	hasDefault bool
	labelOIDs  []uint32 // of an enum, or an array or domain of one
	labelNames []string
}

// announceOldValues tells sinks what older rows have in the columns that may have been added.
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
