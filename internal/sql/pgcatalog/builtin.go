package pgcatalog

import (
	_ "embed"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// postgres15 is the output of postgres15.sql. The first field of a line says what the others describe.
//
//go:embed postgres15.tsv
var postgres15 string

// builtinLines returns the fields of the lines of a kind.
func builtinLines(kind string) (lines [][]string) {
	prefix := kind + "\t"
	for line := range strings.SplitSeq(postgres15, "\n") {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			lines = append(lines, strings.Split(rest, "\t"))
		}
	}
	return lines
}

// number reads a field of postgres15, all of which are valid.
func number(field string) int64 {
	n, _ := strconv.ParseInt(field, 10, 64)
	return n
}

// builtinType is a row of pg_type.
type builtinType struct {
	oid, element, array int64
	name, sqlName       string
	length              int64
	byValue, preferred  bool
	kind, category      string
	delimiter           string
	input, receive      int64
	alignment, storage  string
	collation           int64
}

const arrayCategory = "A"

// isArray is false for int2vector and oidvector, which SQL does not write with brackets.
func (t builtinType) isArray() bool {
	return t.category == arrayCategory && strings.HasPrefix(t.name, "_")
}

func readTypes() (types []builtinType) {
	for _, f := range builtinLines("pg_type") {
		types = append(types, builtinType{
			oid:       number(f[0]),
			name:      f[1],
			length:    number(f[2]),
			byValue:   f[3] == "t",
			kind:      f[4],
			category:  f[5],
			preferred: f[6] == "t",
			delimiter: f[7],
			element:   number(f[8]),
			array:     number(f[9]),
			input:     number(f[10]),
			receive:   number(f[11]),
			alignment: f[12],
			storage:   f[13],
			collation: number(f[14]),
			sqlName:   f[15],
		})
	}
	return types
}

// procedure is a row of pg_proc. Only the functions that pg_type refers to have one.
type procedure struct {
	oid, result int64
	name        string
}

func readProcedures() (all []procedure) {
	for _, f := range builtinLines("pg_proc") {
		all = append(all, procedure{oid: number(f[0]), name: f[1], result: number(f[2])})
	}
	return all
}

// readKeywords returns the words that PostgreSQL quotes when it prints them as names.
func readKeywords() []string { return strings.Fields(builtinLines("keywords")[0][0]) }

// readSystemClasses returns the relations of pg_catalog and information_schema.
func readSystemClasses() (classes []*class) {
	for _, f := range builtinLines("relation") {
		layout := f[4]
		classes = append(classes, &class{
			Table: Table{
				Name:     f[0],
				Readable: true,
				Describe: func() (Description, error) { return Description{Columns: parseLayout(layout)}, nil },
			},
			schema: f[1],
			oid:    number(f[2]),
			kind:   f[3],
		})
	}
	return classes
}

// functionLayout returns the columns of a function that FROM reads as a relation, or "".
func functionLayout(name string) string {
	switch name {
	case "pg_get_keywords":
		return "word:text catcode:char barelabel:bool catdesc:text baredesc:text"
	case "aclexplode":
		return "grantor:oid grantee:oid privilege_type:text is_grantable:bool"
	case "pg_options_to_table":
		return "option_name:text option_value:text"
	}
	return ""
}

// parseLayout reads columns in the form name:type. An exclamation mark after the type means NOT NULL.
func parseLayout(layout string) (columns []Column) {
	for field := range strings.FieldsSeq(layout) {
		field, notNull := strings.CutSuffix(field, "!")
		name, typeName, _ := strings.Cut(field, ":")
		columns = append(columns, Column{Name: name, Type: systemType(typeName), NotNull: notNull})
	}
	return columns
}

// systemType returns the type with a name in pg_type. Those that Ottla lacks, such as aclitem, become text.
func systemType(name string) value.Type {
	if element, isArray := strings.CutPrefix(name, "_"); isArray {
		return value.ArrayOf(systemType(element))
	}
	switch name {
	case "char":
		return value.TypeInternalChar()
	case "xid":
		return value.TypeOID()
	}
	t, err := value.ParseType(name)
	if err != nil {
		return value.TypeText()
	}
	return t
}

// The OIDs that are the same in every PostgreSQL 15.
const (
	catalogSchemaOID = 11
	publicSchemaOID  = 2200
	heapOID          = 2
	btreeOID         = 403
	defaultSpaceOID  = 1663
	defaultCollation = 100
	internalLanguage = 12
	utf8Encoding     = 6
)

// The OIDs that Ottla assigns.
const (
	informationSchemaOID = 13000
	databaseOID          = 16384
	// userOID is the one role: the user of the session, who is shown as the owner of everything.
	userOID = 10
)

type namedOID struct {
	name string
	oid  int64
}

func builtinSchemas() []namedOID {
	return []namedOID{
		{syntax.CatalogSchema, catalogSchemaOID},
		{syntax.PublicSchema, publicSchemaOID},
		{syntax.InformationSchema, informationSchemaOID},
	}
}

func collations() []namedOID {
	return []namedOID{{"default", defaultCollation}, {"C", 950}, {"POSIX", 951}}
}

// oidNamed returns the OID of a name, or 0.
func oidNamed(all []namedOID, name string) int64 {
	for _, object := range all {
		if object.name == name {
			return object.oid
		}
	}
	return 0
}

// nameOfOID returns the name of an OID, or "".
func nameOfOID(all []namedOID, oid int64) string {
	for _, object := range all {
		if object.oid == oid {
			return object.name
		}
	}
	return ""
}
