package pgcatalog

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file converts between the OIDs of objects and their names, as the types regclass, regtype and so on do.

func decimal(n int64) string { return strconv.FormatInt(n, 10) }

// NewQuoter returns a function that writes a name as PostgreSQL prints it. It is safe for concurrent use.
func NewQuoter() func(name string) string {
	const digits = "0123456789"
	keywords := sync.OnceValue(readKeywords)
	return func(name string) string {
		isPlain := name != "" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz_"+digits) == "" &&
			!strings.Contains(digits, name[:1])
		if isPlain && !slices.Contains(keywords(), name) {
			return name
		}
		return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	}
}

// splitName returns the parts of a qualified name. Those without quotes are folded to lower case.
func splitName(text string) (parts []string, _ error) {
	invalid := sqlstate.Errorf(sqlstate.InvalidName, "invalid name %.60q", text)
	for rest := text; ; rest = rest[1:] {
		var part string
		part, rest = cutName(strings.TrimSpace(rest))
		rest = strings.TrimSpace(rest)
		if part == "" || rest != "" && rest[0] != '.' {
			return nil, invalid
		}
		parts = append(parts, part)
		if rest == "" {
			return parts, nil
		}
	}
}

// cutName splits the first name from a text. The name is empty if its closing quote is missing.
func cutName(text string) (name, rest string) {
	if !strings.HasPrefix(text, `"`) {
		end := strings.IndexAny(text+".", ". \t\n\"")
		return strings.ToLower(text[:end]), text[end:]
	}
	for i := 1; i < len(text); i++ {
		if strings.HasPrefix(text[i:], `""`) {
			i++
		} else if text[i] == '"' {
			return strings.ReplaceAll(text[1:i], `""`, `"`), text[i+1:]
		}
	}
	return "", ""
}

// Resolve returns the OID that a text means as a value of a type such as regclass.
func (c *Catalog) Resolve(t value.Type, text string) (int64, error) {
	if oid, err := strconv.ParseUint(text, 10, 32); err == nil {
		return int64(oid), nil
	}
	oid, err := c.find(t.Name, text)
	switch {
	case oid != 0 || err != nil || text == "-":
		return oid, err
	case t.Name == "regclass":
		return 0, sqlstate.Errorf(sqlstate.UndefinedTable, "relation %.300q does not exist", text)
	}
	return 0, sqlstate.Errorf(sqlstate.UndefinedObject, "%s %.60q does not exist", t.Name, text)
}

// find returns 0 if there is no such object.
func (c *Catalog) find(typeName, text string) (int64, error) {
	if typeName == "regtype" {
		return c.findType(text), nil
	}
	if typeName == "regprocedure" { // no name in pg_proc has two signatures
		text, _, _ = strings.Cut(text, "(")
	}
	parts, err := splitName(text)
	if err != nil {
		return 0, err
	}
	name := parts[len(parts)-1]
	switch typeName {
	case "regclass":
		return c.findClass(parts[:len(parts)-1], name)
	case "regnamespace":
		return oidNamed(c.schemas(), name), nil
	case "regrole":
		return oidNamed([]namedOID{{c.session.User, userOID}}, name), nil
	}
	for _, p := range c.procedures() {
		if p.name == name {
			return p.oid, nil
		}
	}
	return 0, nil
}

func (c *Catalog) findClass(qualifiers []string, name string) (int64, error) {
	if len(qualifiers) == 2 && qualifiers[0] == c.session.Database {
		qualifiers = qualifiers[1:]
	}
	if len(qualifiers) > 1 {
		return 0, nil
	}
	searched := qualifiers
	if len(searched) == 0 {
		searched = []string{syntax.CatalogSchema, syntax.PublicSchema}
	}
	classes, err := c.classes()
	for _, schema := range searched {
		if found := classes.byName[qualifiedName{schema, name}]; found != nil {
			return found.oid, err
		}
	}
	return 0, err
}

func (c *Catalog) findType(text string) int64 {
	text = strings.TrimPrefix(strings.TrimSpace(text), syntax.CatalogSchema+".")
	if t, err := value.ParseType(text); err == nil && !t.IsVector() && text != "regprocedure" {
		return int64(OID(t))
	}
	for _, t := range c.types() {
		if strings.EqualFold(t.sqlName, text) || strings.EqualFold(t.name, strings.Trim(text, `"`)) {
			return t.oid
		}
	}
	return 0
}

// NameOf returns the text of a value of a type such as regclass.
func (c *Catalog) NameOf(t value.Type, oid int64) (string, error) {
	name := ""
	switch t.Name {
	case "regclass":
		found, err := c.classWithOID(oid)
		if err != nil {
			return "", err
		}
		name = c.visibleName(found)
	case "regtype":
		name = c.typeWithOID(oid).sqlName
	case "regnamespace":
		name = nameOfOID(c.schemas(), oid)
	case "regrole":
		name = nameOfOID([]namedOID{{c.quote(c.session.User), userOID}}, oid)
	default:
		if i := slices.IndexFunc(c.procedures(), func(p procedure) bool { return p.oid == oid }); i >= 0 {
			name = c.procedures()[i].name
		}
	}
	switch {
	case name != "":
		return name, nil
	case oid == 0:
		return "-", nil
	}
	return decimal(oid), nil
}

// visibleName returns the shortest name that finds a class, or "" for nil.
func (c *Catalog) visibleName(t *class) string {
	switch {
	case t == nil:
		return ""
	case t.isVisible():
		return c.quote(t.Name)
	}
	return c.quote(t.schema) + "." + c.quote(t.Name)
}

func (t *class) isVisible() bool {
	return t.schema == syntax.PublicSchema || t.schema == syntax.CatalogSchema
}

// formatType returns the name of a type in SQL. The modifier is NULL or as Modifier returns it.
func (c *Catalog) formatType(oid int64, modifier value.Value) string {
	t := c.typeWithOID(oid)
	switch {
	case oid == 0:
		return "-"
	case t.oid == 0:
		return "???"
	case t.isArray():
		return c.formatType(t.element, modifier) + "[]"
	case t.name == "bit" && modifier.N < 0: // without quotes it would mean bit(1)
		return `"bit"`
	case oid == bpcharOID && modifier.N < 0: // "character" would mean char(1)
		return t.name
	case modifier.IsNull() || modifier.N < 0:
		return t.sqlName
	}
	size := modifier.N - lengthHeader
	switch t.name {
	case "numeric":
		const signBit = (scaleMask + 1) / 2
		scale := (size&scaleMask ^ signBit) - signBit
		return fmt.Sprintf("numeric(%d,%d)", size>>16, scale)
	case "varchar", "bpchar":
		return fmt.Sprintf("%s(%d)", t.sqlName, size)
	case "time", "timetz", "timestamp", "timestamptz":
		word, zone, _ := strings.Cut(t.sqlName, " ")
		return fmt.Sprintf("%s(%d) %s", word, modifier.N, zone)
	case "interval":
		const precisionMask = 0xffff
		return fmt.Sprintf("interval(%d)", modifier.N&precisionMask)
	}
	return t.sqlName
}

func (c *Catalog) columnList(columns []Column) string {
	var names []string
	for _, column := range columns {
		names = append(names, c.quote(column.Name))
	}
	return strings.Join(names, ", ")
}

func (c *Catalog) indexDefinition(t *class, key []Column, qualified bool) string {
	table := c.quote(t.Name)
	if qualified {
		table = c.quote(t.schema) + "." + table
	}
	return fmt.Sprintf("CREATE UNIQUE INDEX %s ON %s USING btree (%s)", c.quote(t.keyName()), table, c.columnList(key))
}
