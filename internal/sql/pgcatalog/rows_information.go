package pgcatalog

import (
	"maps"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// informationContents returns the rows of a view in information_schema. Those that it does not name are empty.
func (c *Catalog) informationContents(name string) contents {
	switch name {
	case "schemata":
		return contents{fixed: c.schemaRows}
	case "information_schema_catalog_name":
		return contents{fixed: func() []cells { return []cells{{"catalog_name": c.session.Database}} }}
	case "tables":
		return contents{shared: c.tableInformation}
	case "views":
		return contents{shared: c.viewInformation}
	case "columns":
		return contents{shared: c.tableName, each: c.columnRows, cost: DescribesTables}
	case "table_privileges", "role_table_grants":
		return contents{shared: c.tableName, each: c.privilegeRows}
	case "table_constraints":
		return keyContents(c.constraintName, tableConstraintRows)
	case "key_column_usage", "constraint_column_usage":
		return keyContents(c.constraintName, keyColumnRows)
	}
	return contents{}
}

func yesOrNo(yes bool) string {
	if yes {
		return "YES"
	}
	return "NO"
}

func (c *Catalog) schemaRows() (rows []cells) {
	for _, schema := range c.schemas() {
		rows = append(rows, cells{
			"catalog_name": c.session.Database, "schema_name": schema.name, "schema_owner": c.session.User,
		})
	}
	return rows
}

// tableName returns nil for an index, which the standard does not know.
func (c *Catalog) tableName(t *class) cells {
	if t.kind == indexKind {
		return nil
	}
	return cells{"table_catalog": c.session.Database, "table_schema": t.schema, "table_name": t.Name}
}

func (c *Catalog) tableInformation(t *class) cells {
	row := c.tableName(t)
	if row == nil {
		return nil
	}
	row["table_type"] = "VIEW"
	if t.kind == tableKind {
		row["table_type"] = "BASE TABLE"
	}
	row["is_insertable_into"] = yesOrNo(t.Writable)
	row["is_typed"] = "NO"
	return row
}

func (c *Catalog) columnRows(t *class) (rows []cells, _ error) {
	d, err := t.Describe()
	for i, column := range d.Columns {
		typ := c.typeOf(column)
		row := cells{
			"column_name":         column.Name,
			"ordinal_position":    i + 1,
			"is_nullable":         yesOrNo(!column.NotNull),
			"data_type":           typ.sqlName,
			"udt_catalog":         c.session.Database,
			"udt_schema":          syntax.CatalogSchema,
			"udt_name":            typ.name,
			"dtd_identifier":      decimal(int64(i) + 1),
			"is_self_referencing": "NO",
			"is_identity":         "NO",
			"identity_cycle":      "NO",
			"is_generated":        "NEVER",
			"is_updatable":        yesOrNo(t.Writable),
		}
		if typ.isArray() {
			row["data_type"] = "ARRAY"
		}
		maps.Copy(row, sizeOf(typ.name, column.Type))
		rows = append(rows, row)
	}
	return rows, err
}

// sizeOf returns the length or precision of a type, given its name in pg_type.
func sizeOf(name string, t value.Type) cells {
	const (
		longestText      = 1 << 30
		bytesPerRune     = 4
		fractionalDigits = 6
	)
	bits := map[string]int{"int2": 16, "int4": 32, "int8": 64, "float4": 24, "float8": 53}
	switch name {
	case "int2", "int4", "int8":
		return cells{"numeric_precision": bits[name], "numeric_precision_radix": 2, "numeric_scale": 0}
	case "float4", "float8":
		return cells{"numeric_precision": bits[name], "numeric_precision_radix": 2}
	case "numeric":
		if t.Sized {
			return cells{"numeric_precision": t.Precision, "numeric_precision_radix": 10, "numeric_scale": t.Scale}
		}
		return cells{"numeric_precision_radix": 10}
	case "text", "varchar", "bpchar":
		if t.Sized {
			return cells{"character_maximum_length": t.Precision, "character_octet_length": t.Precision * bytesPerRune}
		}
		return cells{"character_octet_length": longestText}
	case "date":
		return cells{"datetime_precision": 0}
	case "time", "timestamp", "timestamptz", "interval":
		if t.Sized {
			return cells{"datetime_precision": t.Precision}
		}
		return cells{"datetime_precision": fractionalDigits}
	}
	return nil
}

func (c *Catalog) privilegeRows(t *class) (rows []cells, _ error) {
	for _, privilege := range []string{"INSERT", "SELECT"} {
		if t.allows(privilege) {
			rows = append(rows, cells{
				"grantor": c.session.User, "grantee": c.session.User, "privilege_type": privilege,
				"is_grantable": "NO", "with_hierarchy": yesOrNo(privilege == "SELECT"),
			})
		}
	}
	return rows, nil
}

// allows reports whether the user has a privilege, whose name is in upper case.
func (t *class) allows(privilege string) bool {
	return privilege == "SELECT" && t.Readable || privilege == "INSERT" && t.Writable
}

func (c *Catalog) constraintName(t *class) cells {
	row := c.tableName(t)
	row["constraint_catalog"] = c.session.Database
	row["constraint_schema"] = t.schema
	row["constraint_name"] = t.keyName()
	return row
}

func tableConstraintRows(*class, []Column, []int64) []cells {
	return []cells{{
		"constraint_type": "PRIMARY KEY", "is_deferrable": "NO", "initially_deferred": "NO", "enforced": "YES",
	}}
}

func keyColumnRows(_ *class, key []Column, _ []int64) (rows []cells) {
	for i, column := range key {
		rows = append(rows, cells{"column_name": column.Name, "ordinal_position": i + 1})
	}
	return rows
}
