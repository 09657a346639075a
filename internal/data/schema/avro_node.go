package schema

import (
	"strings"

	"github.com/twmb/avro"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
)

type avroKind uint8

const (
	avroNull avroKind = iota
	avroBoolean
	avroInt
	avroLong
	avroFloat
	avroDouble
	avroString
	avroBytes
	avroFixed
	avroEnum
	avroUnion
	avroRecord
	avroArray
	avroMap
)

var avroKinds = map[string]avroKind{
	"null": avroNull, "boolean": avroBoolean, "int": avroInt, "long": avroLong, "float": avroFloat,
	"double": avroDouble, "string": avroString, "bytes": avroBytes, "fixed": avroFixed, "enum": avroEnum,
	"union": avroUnion, "record": avroRecord, "error": avroRecord, "array": avroArray, "map": avroMap,
}

// avroNode is a type of a schema, compiled for avroReader and avroWriter. A recursive schema is a cycle.
type avroNode struct {
	kind      avroKind
	checked   bool // its logical type may reject a value; see decode.Schema.MayReject
	isEmpty   bool // its values have no bytes
	isDecimal bool
	isPlain   bool // it is a scalar that has the typed style, and no logical type there
	// children has the fields of a record, the branches of a union, or the items of an array or map.
	children []*avroNode
	source   *avro.SchemaNode
	schema   *decode.Schema // nil for a schema from a file, which has no typed style

	names    []string       // of the fields, the branches or the symbols of an enum
	labels   []string       // each name in quotes, and a colon
	indexes  map[string]int // of the names
	defaults [][]byte       // of the fields, encoded; nil if there is none, or if only the library can encode it
	// ambiguous has, for each branch, whether another branch has the same JSON type.
	ambiguous  []bool
	onlyBranch int // the index of the only branch besides null, or -1
}

// avroCompiler holds the nodes so far.
type avroCompiler struct {
	*avroSchema
	nodes   map[*avro.SchemaNode]*avroNode
	records []*avroNode // each after the records in it, except in a cycle
}

func (s *avroSchema) compile() *avroNode {
	c := avroCompiler{avroSchema: s, nodes: map[*avro.SchemaNode]*avroNode{}}
	root := c.node(s.root)
	for _, record := range c.records {
		record.encodeDefaults()
	}
	return root
}

func (c *avroCompiler) node(source *avro.SchemaNode) *avroNode {
	source = c.resolve(source)
	if n := c.nodes[source]; n != nil {
		return n
	}
	n := &avroNode{kind: avroKinds[source.Type], source: source, isDecimal: isDecimal(source)}
	c.nodes[source] = n
	switch n.kind {
	case avroRecord:
		isEmpty := true
		for i := range source.Fields {
			field := c.node(&source.Fields[i].Type)
			n.children = append(n.children, field)
			n.addName(source.Fields[i].Name)
			isEmpty = isEmpty && field.isEmpty
		}
		n.isEmpty = isEmpty
		c.records = append(c.records, n)
	case avroUnion:
		c.addBranches(n)
	case avroArray:
		n.children = []*avroNode{c.node(source.Items)}
	case avroMap:
		n.children = []*avroNode{c.node(source.Values)}
	case avroEnum:
		for _, symbol := range source.Symbols {
			n.addName(symbol)
		}
	default:
		n.isEmpty = n.kind == avroNull || n.kind == avroFixed && source.Size == 0
	}
	return n
}

func (c *avroCompiler) addBranches(union *avroNode) {
	perJSONType := map[string]int{}
	for i := range union.source.Branches {
		b := c.node(&union.source.Branches[i])
		union.children = append(union.children, b)
		perJSONType[jsonType(b.source)]++
		if b.kind == avroRecord || b.kind == avroEnum || b.kind == avroFixed {
			union.addName(fullName(b.source))
		} else {
			union.addName(b.source.Type)
		}
	}
	union.onlyBranch = -1
	for i, b := range union.children {
		union.ambiguous = append(union.ambiguous, perJSONType[jsonType(b.source)] > 1)
		if b.kind != avroNull && len(union.children)-perJSONType["null"] == 1 {
			union.onlyBranch = i
		}
	}
}

func (n *avroNode) addName(name string) {
	if n.indexes == nil {
		n.indexes = map[string]int{}
	}
	n.indexes[name] = len(n.names)
	n.names = append(n.names, name)
	n.labels = append(n.labels, string(value.AppendQuoted(nil, name))+":")
}

func jsonType(n *avro.SchemaNode) string {
	switch n.Type {
	case "int", "long", "float", "double":
		return "number"
	case "string", "bytes", "fixed", "enum":
		return "text"
	case "record", "error", "map":
		return "object"
	}
	return n.Type
}

// mayNameBranch reports whether the library could take a name for that of a branch. Besides the full name, it accepts
// a short name, and a type with its logical type, such as long.timestamp-millis.
func (n *avroNode) mayNameBranch(name string) bool {
	for _, b := range n.children {
		if _, short := format.SplitName(b.source.Name); name == short || name == b.source.Type {
			return true
		}
	}
	return strings.Contains(name, ".")
}
