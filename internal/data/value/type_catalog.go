package value

import "strings"

// This file has the types that PostgreSQL's system catalogs use. Their values are integers, text and arrays.

// TypeOID returns oid, the identifier of an object in the catalog.
func TypeOID() Type { return Type{Kind: Bigint, Name: "oid"} }

// TypeName returns name, the type of identifiers.
func TypeName() Type { return Type{Kind: Text, Name: "name"} }

// TypeInternalChar returns "char", which holds a code of one character.
func TypeInternalChar() Type { return Type{Kind: Text, Name: `"char"`} }

// TypeVoid returns void, the type of a function without a result. Its value is empty text.
func TypeVoid() Type { return Type{Kind: Text, Name: "void"} }

// IsObjectReference reports whether t is a type such as regclass: an oid whose text is the name of its object.
func (t Type) IsObjectReference() bool { return t.Kind == Bigint && strings.HasPrefix(t.Name, "reg") }

// IsVector reports whether t is int2vector or oidvector: an array whose subscripts start at 0.
func (t Type) IsVector() bool { return t.vector && t.Kind == Array }

// catalogTypeNamed is typeNamed for the types of this file.
func catalogTypeNamed(name string) Type {
	switch name {
	case "oid":
		return TypeOID()
	case "name", "sql_identifier":
		return TypeName()
	case "character_data", "yes_or_no": // the domains of information_schema
		return TypeVarchar()
	case "void":
		return TypeVoid()
	case "cardinal_number":
		return TypeInteger()
	case `"char"`:
		return TypeInternalChar()
	case "regclass", "regtype", "regproc", "regprocedure", "regnamespace", "regrole":
		return Type{Kind: Bigint, Name: name}
	case "int2vector":
		return Type{Kind: Array, Name: smallintName + arraySuffix, vector: true}
	case "oidvector":
		return Type{Kind: Array, Name: "oid" + arraySuffix, vector: true}
	}
	return Type{}
}

// ArrayFrom returns an array whose elements keep their kinds.
func ArrayFrom(elements []Value) Value {
	text := []byte{'['}
	for i, element := range elements {
		if i > 0 {
			text = append(text, ',')
		}
		text = AppendTyped(text, element)
	}
	return Value{Kind: Array, S: string(append(text, ']'))}
}

// isOID reports whether t is oid or a reference to an object.
func (t Type) isOID() bool { return t == TypeOID() || t.IsObjectReference() }
