package mysql

import (
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// table is one version of a captured table.
type table struct {
	*cdc.Table
	definition     *ddl.Table
	fields         []*field
	database, name any // for the source block
}

func (s *settings) newTable(definition *ddl.Table, source *connect.Schema) (*table, error) {
	id := definition.ID
	t := &table{definition: definition, database: id.Namespace, name: id.Name}
	columns := make([]cdc.Column, len(definition.Columns))
	for i := range columns {
		c := &definition.Columns[i]
		f := s.types.newField(c)
		t.fields = append(t.fields, f)
		columns[i] = cdc.Column{
			Name:      c.Name,
			Schema:    f.schema,
			TypeName:  c.Type,
			Length:    c.Length,
			Scale:     c.Scale,
			Character: c.HasCharacters() && f.kind != kindBinary,
		}
	}
	var err error
	if t.Table, err = s.NewTable(id, columns, definition.Key, source); err != nil {
		return nil, err
	}
	values := t.Value.Fields
	for i, f := range t.fields {
		if f.used = t.Uses(i); f.used && f.kind == kindText && f.decode == nil {
			return nil, fmt.Errorf(
				"the character set %s of column %s.%s is not supported; add the column to column.exclude.list",
				f.column.Charset,
				id,
				f.column.Name,
			)
		}
		// A struct must have the very schema of its field, which NewTable has copied.
		if s.IncludesColumn(id, f.column.Name) {
			f.schema = values[0].Schema
			values = values[1:]
		}
	}
	return t, nil
}
