package mysql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// comparisons returns the columns of a table that are text in row, but that the server does not compare by their bytes.
// The definition that SHOW CREATE TABLE prints may leave out a collation, so the server is asked for each column's.
func (c *conn) comparisons(id cdc.TableID, row *connect.Schema) (all []connect.ColumnRule, _ error) {
	columns, err := c.query("SHOW FULL COLUMNS FROM " + ddl.QuoteTable(id))
	for _, column := range columns {
		name := column[0]
		i := row.Index(name)
		if i < 0 {
			continue
		}
		if found := comparisonOf(column[1], column[2], row.Fields[i].Schema.Type); found.Rule != "" {
			found.Column = name
			all = append(all, found)
		}
	}
	return all, err
}

// comparisonOf returns the zero value if a column of this type and collation is compared by its bytes in UTF-8.
func comparisonOf(columnType, collation string, field connect.Type) connect.ColumnRule {
	base, _, _ := strings.Cut(strings.ToLower(columnType), "(")
	isUnicode := strings.HasPrefix(collation, "utf8") || strings.HasPrefix(collation, "ascii")
	// The other binary collations ignore trailing spaces.
	isExact := strings.HasSuffix(collation, "_nopad_bin") || strings.HasSuffix(collation, "_0900_bin")
	switch {
	case base == "bit" && field == connect.TypeBytes: // the bytes have the lowest bit first
		return connect.ColumnRule{Rule: "the type bit", OnlyOrder: true}
	case field != connect.TypeString:
		return connect.ColumnRule{}
	case slices.Contains([]string{"inet4", "inet6", "uuid", "set"}, base):
		return connect.ColumnRule{Rule: "the type " + base}
	case base == "enum" && isExact: // ORDER BY follows the order of the labels, but max and < compare their text
		return connect.ColumnRule{Rule: "the type enum", OnlyOrder: true}
	case collation == "", collation == "binary", isExact && isUnicode:
		return connect.ColumnRule{}
	}
	return connect.ColumnRule{Rule: "the collation " + collation, OnlyOrder: isExact}
}
