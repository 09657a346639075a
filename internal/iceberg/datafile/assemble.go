package datafile

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/parquet-go/parquet-go"

	"ottla.dev/ottla/internal/iceberg"
)

// An assembler builds the values of one field from the columns of a file.
type assembler struct {
	field *iceberg.Field
	// constant is the encoded field if the file lacks it. The other members are then unused.
	constant Row

	source   *parquet.Column
	repeated *parquet.Column // the level of a list or map that repeats
	children []*assembler
	cursors  []*cursor // all below this field; at least one
	// probeOnly marks a struct of which no field is read. Its cursor only shows whether it is null.
	probeOnly bool
	convert   converter // of a primitive
}

// mappedField is an element of a name mapping.
type mappedField struct {
	ID     int           `json:"field-id"`
	Names  []string      `json:"names"`
	Fields []mappedField `json:"fields"`
}

// nestedMapping returns the mapping of the fields inside a field.
func nestedMapping(mapping []mappedField, id int) []mappedField {
	for _, m := range mapping {
		if m.ID == id {
			return m.Fields
		}
	}
	return nil
}

// A projector matches the fields of a schema with the columns of a file.
type projector struct {
	constants map[int]any
	byName    bool // the file has no field IDs
}

// project returns the assembler of a field. mapping describes the fields inside it.
func (p projector) project(f *iceberg.Field, source *parquet.Column, mapping []mappedField) (*assembler, error) {
	a := &assembler{field: f, source: source}
	if f.Type.IsPrimitive() != source.Leaf() {
		return nil, mismatch(f, source)
	}
	if source.Leaf() {
		a.convert = converterFor(&f.Type, source.Type())
		if a.convert == nil {
			return nil, mismatch(f, source)
		}
		a.cursors = []*cursor{{column: source}}
		return a, nil
	}
	fields := f.Type.Children()
	sources := p.childSources(a, fields, mapping)
	if len(sources) != len(fields) {
		return nil, mismatch(f, source)
	}
	for i := range fields {
		child, err := p.projectChild(&fields[i], sources[i], nestedMapping(mapping, fields[i].ID))
		if err != nil {
			return nil, err
		}
		a.children = append(a.children, child)
		a.cursors = append(a.cursors, child.cursors...)
	}
	if len(a.cursors) == 0 {
		leaf := source
		for len(leaf.Columns()) > 0 {
			leaf = leaf.Columns()[0]
		}
		if !leaf.Leaf() {
			return nil, mismatch(f, source)
		}
		a.cursors = []*cursor{{column: leaf}}
		a.probeOnly = true
	}
	return a, nil
}

func mismatch(f *iceberg.Field, source *parquet.Column) error {
	return fmt.Errorf("column %s has type %s in the file, which cannot be read as %s", f.Name, source.Type(), f.Type)
}

func (p projector) projectChild(f *iceberg.Field, source *parquet.Column, mapping []mappedField) (*assembler, error) {
	if source != nil {
		return p.project(f, source, mapping)
	}
	constant, err := Row{}.appendField(f, p.constants[f.ID])
	if err != nil {
		return nil, fmt.Errorf("the file lacks a column: %w", err)
	}
	return &assembler{field: f, constant: constant}, nil
}

// childSources returns the column of each field inside a, with nil for those that the file lacks.
func (p projector) childSources(a *assembler, fields []iceberg.Field, mapping []mappedField) []*parquet.Column {
	columns := a.source.Columns()
	if a.field.Type.Kind == iceberg.Struct {
		sources := make([]*parquet.Column, len(fields))
		for i, f := range fields {
			sources[i] = p.find(columns, f.ID, mapping)
		}
		return sources
	}
	if len(columns) != 1 || !columns[0].Repeated() {
		return nil
	}
	a.repeated = columns[0]
	// In the two-level lists of older writers, the repeated column is itself the element.
	name := a.repeated.Name()
	twoLevels := len(a.repeated.Columns()) != 1 || name == "array" || name == a.source.Name()+"_tuple"
	if a.field.Type.Kind == iceberg.List && twoLevels {
		return columns
	}
	return a.repeated.Columns()
}

func (p projector) find(columns []*parquet.Column, id int, mapping []mappedField) *parquet.Column {
	for _, c := range columns {
		if !p.byName && c.ID() == id {
			return c
		}
		for _, m := range mapping {
			if m.ID == id && slices.Contains(m.Names, c.Name()) {
				return c
			}
		}
	}
	return nil
}

// assemble appends the field's next value.
func (a *assembler) assemble(row Row) (Row, error) {
	if a.source == nil {
		return append(row, a.constant...), nil
	}
	if a.source.Optional() {
		present, err := a.cursors[0].defined(a.source.MaxDefinitionLevel())
		switch {
		case err != nil:
			return nil, err
		case !present && a.field.Required:
			return nil, fmt.Errorf("column %s is required, but has a null", a.field.Name)
		case !present:
			return append(row, Null), a.skipPlaceholders()
		}
	}
	if !a.field.Required {
		row = append(row, Present)
	}
	switch a.field.Type.Kind {
	case iceberg.Struct:
		return a.assembleStruct(row)
	case iceberg.List, iceberg.Map:
		return a.assembleRepeated(row)
	}
	v, err := a.cursors[0].next()
	if err != nil {
		return nil, err
	}
	return a.convert(row, v)
}

// skipPlaceholders consumes the one value that each column has for a null or empty field.
func (a *assembler) skipPlaceholders() error {
	for _, c := range a.cursors {
		if _, err := c.next(); err != nil {
			return err
		}
	}
	return nil
}

func (a *assembler) assembleStruct(row Row) (_ Row, err error) {
	for _, child := range a.children {
		if row, err = child.assemble(row); err != nil {
			return nil, err
		}
	}
	for more := a.probeOnly; more; {
		if _, err = a.cursors[0].next(); err != nil {
			return nil, err
		}
		if more, err = a.cursors[0].repeats(a.source.MaxRepetitionLevel() + 1); err != nil {
			return nil, err
		}
	}
	return row, nil
}

func (a *assembler) assembleRepeated(row Row) (Row, error) {
	countAt := len(row)
	row = row.AppendCount(0)
	more, err := a.cursors[0].defined(a.repeated.MaxDefinitionLevel())
	if err != nil {
		return nil, err
	}
	if !more {
		return row, a.skipPlaceholders()
	}
	count := uint32(0)
	for ; more; count++ {
		for _, child := range a.children {
			if row, err = child.assemble(row); err != nil {
				return nil, err
			}
		}
		if more, err = a.cursors[0].repeats(a.repeated.MaxRepetitionLevel()); err != nil {
			return nil, err
		}
	}
	binary.LittleEndian.PutUint32(row[countAt:], count)
	return row, nil
}
