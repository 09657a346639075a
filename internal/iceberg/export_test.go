package iceberg

import (
	"strings"
)

// must returns a function's result, and panics on its error.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// SchemaOf returns a schema with optional columns, given as "name type".
func SchemaOf(columns ...string) Schema {
	var schema Schema
	for _, column := range columns {
		name, typeName, _ := strings.Cut(column, " ")
		schema.Fields = append(schema.Fields, Field{Name: name, Type: must(ParseType(typeName))})
	}
	return schema.WithFreshIDs()
}

// FilePrefix gives the external tests access to filePrefix.
var FilePrefix = (*Metadata).filePrefix
