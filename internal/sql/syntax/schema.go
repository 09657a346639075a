package syntax

import (
	"slices"
	"strings"
)

// This file reads the qualified names and the other forms that PostgreSQL's clients use in catalog queries.

// The database and its schemas. Topics, declared tables and views are in PublicSchema.
const (
	Database          = "ottla"
	PublicSchema      = "public"
	CatalogSchema     = "pg_catalog"
	InformationSchema = "information_schema"
)

// Folded returns a name as PostgreSQL reads it: in lower case unless it is quoted.
func (n Name) Folded() string {
	if n.Quoted {
		return n.Text
	}
	return strings.ToLower(n.Text)
}

// isQualifier reports whether the token at an offset is one of the names, and a dot follows it.
func (p *parser) isQualifier(offset int, names ...string) bool {
	t := p.ahead(offset)
	name := t.key
	if t.kind == quotedToken {
		name = t.text
	}
	return slices.Contains(names, name) && p.ahead(offset+1).key == "."
}

// schema reads one of the schemas and its dot, which the database may precede. It returns "" if none is ahead.
func (p *parser) schema(schemas ...string) string {
	if p.isQualifier(0, Database) && p.isQualifier(2, schemas...) {
		p.at += 2
	}
	if !p.isQualifier(0, schemas...) {
		return ""
	}
	name := p.label()
	p.next()
	return name.Folded()
}

// skipSystemSchema reads the schema of a built-in function, type, operator or collation. All have unique names.
func (p *parser) skipSystemSchema() { p.schema(CatalogSchema, InformationSchema) }

// schemaOfStar reads the schema in schema.table.*, which the database may precede. It returns "" if none is ahead.
func (p *parser) schemaOfStar() string {
	isAhead := func(at int) bool {
		return p.ahead(at+1).key == "." && p.ahead(at+3).key == "." && p.ahead(at+4).key == "*"
	}
	if p.isQualifier(0, Database) && isAhead(2) {
		p.at += 2
	}
	if !isAhead(0) {
		return ""
	}
	schema := p.label()
	p.next()
	return schema.Text
}

// atFunction reports whether a call is ahead, whose name may have a schema.
func (p *parser) atFunction() bool {
	if p.isQualifier(0, CatalogSchema, InformationSchema) {
		return p.ahead(3).key == "("
	}
	return p.atName() && p.ahead(1).key == "("
}

// infixOperator reads the symbol of an operator, which may be written as OPERATOR(pg_catalog.symbol).
func (p *parser) infixOperator() string {
	if !p.accept("operator", "(") {
		return p.next().key
	}
	p.skipSystemSchema()
	if p.peek().kind != symbolToken || p.precedence() == 0 {
		p.unexpected("an operator")
	}
	symbol := p.next().key
	p.expect(")")
	return symbol
}

// atCollation tells the clause from an alias named collate.
func (p *parser) atCollation() bool {
	return p.is("collate") && (p.ahead(1).kind == quotedToken || p.isQualifier(1, CatalogSchema))
}

// collation reads COLLATE with the default collation, or with one that compares bytes, for which it returns true.
func (p *parser) collation() bool {
	p.expect("collate")
	p.skipSystemSchema()
	name := p.label()
	if !slices.Contains([]string{"default", "C", "POSIX", "ucs_basic"}, name.Folded()) {
		p.failUnsupported(name.Span,
			`the collation %q is not supported; use "C" to compare bytes`, name.Text)
	}
	return name.Folded() != "default"
}
