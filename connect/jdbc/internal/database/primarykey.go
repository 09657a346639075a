package database

import "context"

// PrimaryKey is what it takes to replace the primary key of a table.
type PrimaryKey struct {
	Name    string // of the constraint; empty if the table has none
	Columns []string
	// DropReferences has the statements that drop the foreign keys which refer to the table.
	DropReferences []string
}

const (
	postgresKey = `SELECT conname, attname FROM pg_catalog.pg_constraint
		JOIN pg_catalog.pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
		WHERE conrelid = to_regclass($1) AND contype = 'p' ORDER BY array_position(conkey, attnum)`
	postgresReferences = `SELECT nspname, relname, conname FROM pg_catalog.pg_constraint
		JOIN pg_catalog.pg_class c ON c.oid = conrelid JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
		WHERE confrelid = to_regclass($1) AND conislocal ORDER BY 1, 2, 3`
	mysqlKey = `SELECT index_name, column_name FROM information_schema.statistics
		WHERE table_schema = ? AND table_name = ? AND index_name = 'PRIMARY' ORDER BY seq_in_index`
	mysqlReferences = `SELECT constraint_schema, table_name, constraint_name
		FROM information_schema.referential_constraints
		WHERE unique_constraint_schema = ? AND referenced_table_name = ? ORDER BY 1, 2, 3`
)

// PrimaryKey describes the primary key of a table in PostgreSQL or MySQL.
func (c *Conn) PrimaryKey(ctx context.Context, id TableID) (key PrimaryKey, _ error) {
	query := func(postgres, mysql string) ([][]string, error) {
		if c.Dialect == Postgres {
			return texts(ctx, c, postgres, c.QuoteTable(id))
		}
		return texts(ctx, c, mysql, id.Schema, id.Name)
	}
	columns, err := query(postgresKey, mysqlKey)
	if err != nil {
		return key, err
	}
	for _, row := range columns {
		key.Name = row[0]
		key.Columns = append(key.Columns, row[1])
	}
	drop := " DROP CONSTRAINT "
	if c.Dialect == MySQL {
		drop = " DROP FOREIGN KEY "
	}
	references, err := query(postgresReferences, mysqlReferences)
	for _, row := range references {
		child := c.QuoteTable(TableID{Schema: row[0], Name: row[1]})
		key.DropReferences = append(key.DropReferences, "ALTER TABLE "+child+drop+c.Quote(row[2]))
	}
	return key, err
}
