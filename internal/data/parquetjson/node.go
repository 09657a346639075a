package parquetjson

import (
	"fmt"
	"strings"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/format"

	"ottla.dev/ottla/internal/text/rawjson"
)

// This file rebuilds nested values from their columns. Parquet stores only the leaves of a schema. Each value of a leaf
// has a definition level, which counts its optional or repeated ancestors that are present, and a repetition level,
// which names the list that the value continues. So the first leaf below a node shows whether the node is null, empty
// or has another item.

// A node is a field of the file's schema.
type node struct {
	name                   string
	path                   string // for messages
	optional, repeated     bool
	definition, repetition int // the levels of a value for which this node is present
	first, end             int // the range of the leaves below the node

	scalar   scalar  // set for a leaf
	children []*node // of a group
	inner    *node   // set if the group only wraps a list's or a map's items, or a list's element
	variant  bool    // the group is a VARIANT
	entries  bool    // the node is repeated, and its items are the keys and values of a map
}

// A builder turns the library's columns into nodes, depth first.
type builder struct {
	elements []format.SchemaElement // that have not been visited; only they have the annotations of groups
	leaves   int
	binary   []string
}

func (b *builder) build(c *parquet.Column, depth int) (*node, error) {
	if depth > rawjson.MaxDepth {
		return nil, fmt.Errorf("the schema is nested more than %d levels deep", rawjson.MaxDepth)
	}
	element := &b.elements[0]
	binaryBefore := len(b.binary)
	b.elements = b.elements[1:]
	n := &node{
		name:       c.Name(),
		path:       strings.Join(c.Path(), "."),
		optional:   c.Optional(),
		repeated:   c.Repeated(),
		definition: c.MaxDefinitionLevel(),
		repetition: c.MaxRepetitionLevel(),
		first:      b.leaves,
	}
	if c.Leaf() {
		b.leaves++
		if n.scalar = scalarOf(c.Type()); n.scalar == nil {
			n.scalar = appendBase64
			b.binary = append(b.binary, n.path)
		}
	}
	for _, column := range c.Columns() {
		child, err := b.build(column, depth+1)
		if err != nil {
			return nil, err
		}
		n.children = append(n.children, child)
	}
	if n.end = b.leaves; n.first == n.end {
		return nil, fmt.Errorf("group %s has no columns", n.name)
	}
	n.annotate(element)
	if _, n.variant = element.LogicalType.Value.(*format.VariantType); n.variant {
		b.binary = b.binary[:binaryBefore] // its bytes are decoded
	}
	return n, nil
}

// annotate marks a group that stands for a list or a map. Such a group has one repeated field.
func (n *node) annotate(element *format.SchemaElement) {
	if len(n.children) != 1 || !n.children[0].repeated {
		return
	}
	_, isList := element.LogicalType.Value.(*format.ListType)
	_, isMap := element.LogicalType.Value.(*format.MapType)
	if old := element.ConvertedType; old.Valid {
		isList = isList || old.V == deprecated.List
		isMap = isMap || old.V == deprecated.Map || old.V == deprecated.MapKeyValue
	}
	if !isList && !isMap {
		return
	}
	items := n.children[0]
	n.inner = items
	switch {
	case isMap && len(items.children) == 2:
		items.entries = true
	// Old writers, among them Avro's and Thrift's, have no wrapper around an element. The format's rules for backward
	// compatibility recognize their lists by these names and shapes.
	case len(items.children) != 1, items.children[0].repeated, items.name == "array", items.name == n.name+"_tuple":
	default:
		items.inner = items.children[0]
	}
}

// columnValues holds the values of a row that have not been written, for each leaf.
type columnValues [][]parquet.Value

// skipAbsent reports whether the node is null or has no items, and then consumes the entries that say so.
func (n *node) skipAbsent(values columnValues) bool {
	if !n.optional && !n.repeated || values[n.first][0].DefinitionLevel() >= n.definition {
		return false
	}
	for leaf := n.first; leaf < n.end; leaf++ { // each leaf has one entry for the absent node
		values[leaf] = values[leaf][1:]
	}
	return true
}

// appendField writes the node as its parent sees it: as null, as a value, or as all its items.
func (n *node) appendField(dst []byte, values columnValues) ([]byte, error) {
	switch {
	case n.repeated:
		return n.appendItems(dst, values, func(dst []byte) ([]byte, error) { return n.appendPresent(dst, values) })
	case n.skipAbsent(values):
		return append(dst, "null"...), nil
	}
	return n.appendPresent(dst, values)
}

// appendItems writes a repeated node, and calls appendItem for each of its items.
func (n *node) appendItems(
	dst []byte, values columnValues, appendItem func([]byte) ([]byte, error),
) (_ []byte, err error) {
	brackets := "[]"
	if n.entries {
		brackets = "{}"
	}
	if n.skipAbsent(values) {
		return append(dst, brackets...), nil
	}
	dst = append(dst, brackets[0])
	for {
		if dst, err = appendItem(dst); err != nil {
			return nil, err
		}
		if rest := values[n.first]; len(rest) == 0 || rest[0].RepetitionLevel() < n.repetition {
			return append(dst, brackets[1]), nil
		}
		dst = append(dst, ',')
	}
}

// appendPresent writes one value of the node, which is not null.
func (n *node) appendPresent(dst []byte, values columnValues) (_ []byte, err error) {
	switch {
	case n.scalar != nil:
		if dst, err = n.scalar(dst, values[n.first][0]); err != nil {
			return nil, fmt.Errorf("column %s: %w", n.path, err)
		}
		values[n.first] = values[n.first][1:]
		return dst, nil
	case n.variant:
		return n.appendVariant(dst, values)
	case n.inner != nil:
		return n.inner.appendField(dst, values)
	case n.entries:
		key, err := n.children[0].appendField(nil, values)
		if err != nil {
			return nil, err
		}
		if key[0] != '"' { // JSON's keys are text
			key = appendString(nil, string(key))
		}
		return n.children[1].appendField(append(append(dst, key...), ':'), values)
	}
	separator := byte('{')
	for _, child := range n.children {
		dst = append(appendString(append(dst, separator), child.name), ':')
		if dst, err = child.appendField(dst, values); err != nil {
			return nil, err
		}
		separator = ','
	}
	return append(dst, '}'), nil
}
