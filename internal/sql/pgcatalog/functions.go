package pgcatalog

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Function is one form of a function that inspects the catalog or the session.
type Function struct {
	// Params has the names of the types, separated by spaces. AnyType accepts each type as it is.
	Params string
	// Optional is how many of the last parameters may be left out.
	Optional int
	Returns  string
	// TakesNull means that the function sees NULL arguments. Otherwise any of them makes the result NULL.
	TakesNull bool
	// HasEffect means that the function must not be called while a statement is planned.
	HasEffect bool

	run implementation
}

// AnyType is a parameter without a conversion.
const AnyType = "any"

// implementation returns a cell; see valueOf.
type implementation = func(*Catalog, []value.Value) (any, error)

// Call computes a function from arguments of its types.
func (c *Catalog) Call(f Function, args []value.Value) (value.Value, error) {
	if !f.TakesNull && slices.ContainsFunc(args, value.Value.IsNull) {
		return value.Value{}, nil
	}
	result, err := f.run(c, args)
	return valueOf(result), err
}

// IsSessionKeyword reports whether SQL calls a function without parentheses.
func IsSessionKeyword(name string) bool {
	switch name {
	case "user", "current_user", "current_role", "session_user", "current_schema", "current_catalog":
		return true
	}
	return false
}

// Functions returns the forms of a function, or nil for an unknown name.
func Functions(name string) []Function {
	for _, group := range []func(string) []Function{sessionFunctions, objectFunctions, absentFunctions, nameFunctions} {
		if forms := group(name); forms != nil {
			return forms
		}
	}
	return nil
}

func always(result any) implementation {
	return func(*Catalog, []value.Value) (any, error) { return result, nil }
}

// pure adapts an implementation that cannot fail.
func pure(f func(*Catalog, []value.Value) any) implementation {
	return func(c *Catalog, a []value.Value) (any, error) { return f(c, a), nil }
}

func sessionFunctions(name string) []Function {
	switch name {
	case "user", "current_user", "current_role", "session_user":
		return []Function{{Returns: "name", run: pure(func(c *Catalog, _ []value.Value) any { return c.session.User })}}
	case "current_database", "current_catalog":
		database := func(c *Catalog, _ []value.Value) any { return c.session.Database }
		return []Function{{Returns: "name", run: pure(database)}}
	case "pg_backend_pid":
		return []Function{{Returns: "int", run: pure(func(c *Catalog, _ []value.Value) any { return c.session.PID })}}
	case "current_schema":
		return []Function{{Returns: "name", run: always(syntax.PublicSchema)}}
	case "current_schemas":
		return []Function{{Params: "bool", Returns: "name[]", run: pure(currentSchemas)}}
	case "version":
		return []Function{{Returns: "text", run: (*Catalog).version}}
	case "current_setting":
		return []Function{{Params: "text bool", Optional: 1, Returns: "text", run: (*Catalog).currentSetting}}
	case "set_config":
		return []Function{{Params: "text text bool", Returns: "text", HasEffect: true, run: (*Catalog).setConfig}}
	case "pg_export_snapshot":
		return []Function{{Returns: "text", HasEffect: true, run: (*Catalog).exportSnapshot}}
	case "pg_client_encoding", "getdatabaseencoding":
		return []Function{{Returns: "name", run: always("UTF8")}}
	case "pg_encoding_to_char":
		return []Function{{Params: "int", Returns: "name", run: pure(encodingName)}}
	case "pg_char_to_encoding":
		return []Function{{Params: "text", Returns: "int", run: pure(encodingNumber)}}
	case "pg_is_in_recovery":
		return []Function{{Returns: "bool", run: always(false)}}
	case "pg_advisory_unlock_all": // connection pools call it; there are no such locks
		return []Function{{Returns: "text", run: always("")}}
	case "pg_my_temp_schema":
		return []Function{{Returns: "oid", run: always(0)}}
	}
	return nil
}

func objectFunctions(name string) []Function {
	switch name {
	case "format_type":
		return []Function{{Params: "oid int", Returns: "text", TakesNull: true, run: pure(formatTypeCall)}}
	case "pg_get_userbyid":
		return []Function{{Params: "oid", Returns: "name", run: pure(userName)}}
	case "pg_table_is_visible":
		return []Function{{Params: "oid", Returns: "bool", run: ofClass(0, isVisible)}}
	case "pg_type_is_visible", "pg_function_is_visible", "pg_collation_is_visible", "pg_operator_is_visible",
		"pg_opclass_is_visible", "pg_statistics_obj_is_visible", "pg_ts_config_is_visible",
		"pg_conversion_is_visible":
		return []Function{{Params: "oid", Returns: "bool", run: always(true)}}
	case "pg_get_viewdef":
		return []Function{{Params: "regclass any", Optional: 1, Returns: "text", run: ofClass(0, viewDefinition)}}
	case "pg_get_indexdef":
		return []Function{{Params: "oid int bool", Optional: 2, Returns: "text", run: ofClass(0, indexText)}}
	case "pg_get_constraintdef":
		run := ofClass(constraintOffset, constraintText)
		return []Function{{Params: "oid bool", Optional: 1, Returns: "text", run: run}}
	case "has_table_privilege", "has_any_column_privilege":
		return forAnyUser("regclass text", ofClass(0, hasPrivilege))
	case "has_column_privilege":
		return forAnyUser("regclass any text", ofClass(0, hasPrivilege))
	case "has_schema_privilege", "has_database_privilege", "pg_has_role":
		return forAnyUser("any text", pure(mayUse))
	case "to_regclass", "to_regtype", "to_regnamespace", "to_regrole", "to_regproc":
		typeName := strings.TrimPrefix(name, "to_")
		return []Function{{Params: "text", Returns: typeName, run: finder(typeName)}}
	}
	return nil
}

// absentFunctions describe what Ottla does not have, such as comments, defaults and sizes.
func absentFunctions(name string) []Function {
	null := always(value.Value{})
	switch name {
	case "obj_description", "shobj_description", "col_description", "pg_get_ruledef",
		"pg_get_triggerdef", "pg_get_partkeydef", "pg_get_partition_constraintdef", "pg_get_statisticsobjdef",
		"pg_get_statisticsobjdef_columns", "pg_get_functiondef", "pg_get_function_result",
		"pg_get_function_arguments", "pg_get_function_identity_arguments", "pg_tablespace_location":
		return []Function{{Params: "oid any", Optional: 1, Returns: "text", run: null}}
	case "pg_get_expr":
		return []Function{{Params: "any oid bool", Optional: 1, Returns: "text", run: null}}
	case "pg_get_serial_sequence":
		return []Function{{Params: "text text", Returns: "text", run: null}}
	case "pg_relation_size", "pg_table_size", "pg_indexes_size", "pg_total_relation_size", "pg_stat_get_numscans":
		return []Function{{Params: "regclass text", Optional: 1, Returns: "bigint", run: null}}
	case "pg_database_size", "pg_tablespace_size":
		return []Function{{Params: "any", Returns: "bigint", run: null}}
	case "pg_relation_is_publishable":
		return []Function{{Params: "regclass", Returns: "bool", run: always(false)}}
	case "pg_is_other_temp_schema":
		return []Function{{Params: "oid", Returns: "bool", run: always(false)}}
	case "acldefault":
		return []Function{{Params: "any oid", Returns: "text[]", run: null}}
	}
	return nil
}

func nameFunctions(name string) []Function {
	switch name {
	case "quote_ident":
		quote := func(c *Catalog, a []value.Value) any { return c.quote(a[0].S) }
		return []Function{{Params: "text", Returns: "text", run: pure(quote)}}
	case "quote_literal":
		return []Function{{Params: "text", Returns: "text", run: pure(quoteLiteral)}}
	case "parse_ident":
		parse := func(_ *Catalog, a []value.Value) (any, error) { return splitName(a[0].S) }
		return []Function{{Params: "text", Returns: "text[]", run: parse}}
	case "pg_size_pretty":
		return []Function{{Params: "bigint", Returns: "text", run: pure(prettySize)}}
	}
	return nil
}

// forAnyUser returns a test of privileges, which may name a user first. The catalog has only the session's user.
func forAnyUser(params string, run implementation) []Function {
	withUser := func(c *Catalog, a []value.Value) (any, error) {
		if a[0].S != c.session.User && a[0].N != userOID {
			return value.Value{}, nil
		}
		return run(c, a[1:])
	}
	return []Function{
		{Params: params, Returns: "bool", run: run},
		{Params: AnyType + " " + params, Returns: "bool", run: withUser},
	}
}

// ofClass returns a function whose first argument is the OID of a class plus an offset. It is NULL for other OIDs.
func ofClass(offset int64, f func(*Catalog, *class, []value.Value) (any, error)) implementation {
	return func(c *Catalog, a []value.Value) (any, error) {
		t, err := c.classWithOID(a[0].N - offset)
		if t == nil || err != nil {
			return value.Value{}, err
		}
		return f(c, t, a[1:])
	}
}

func isVisible(_ *Catalog, t *class, _ []value.Value) (any, error) { return t.isVisible(), nil }

// hasPrivilege reports whether the user has any of the privileges in the last argument.
func hasPrivilege(_ *Catalog, t *class, a []value.Value) (any, error) {
	for privilege := range strings.SplitSeq(a[len(a)-1].S, ",") {
		if t.allows(strings.ToUpper(strings.TrimSpace(privilege))) {
			return true, nil
		}
	}
	return false, nil
}

// mayUse is NULL for a privilege such as CREATE, because that depends on the name of what is created.
func mayUse(_ *Catalog, a []value.Value) any {
	for privilege := range strings.SplitSeq(strings.ToUpper(a[1].S), ",") {
		if slices.Contains([]string{"USAGE", "CONNECT", "MEMBER"}, strings.TrimSpace(privilege)) {
			return true
		}
	}
	return nil
}

// indexText optionally takes the number of a column, which is 0 for the whole definition, and whether to be brief.
func indexText(c *Catalog, index *class, a []value.Value) (any, error) {
	if index.indexed == nil {
		return value.Value{}, nil
	}
	key, _, err := index.indexed.key()
	if len(a) == 0 || a[0].N == 0 {
		isBrief := len(a) > 1 && a[1].IsTrue()
		return c.indexDefinition(index.indexed, key, !isBrief), err
	}
	if a[0].N < 0 || a[0].N > int64(len(key)) {
		return "", err
	}
	return c.quote(key[a[0].N-1].Name), err
}

func constraintText(c *Catalog, t *class, _ []value.Value) (any, error) {
	if !t.Keyed {
		return value.Value{}, nil
	}
	key, _, err := t.key()
	return "PRIMARY KEY (" + c.columnList(key) + ")", err
}

func finder(typeName string) implementation {
	return func(c *Catalog, a []value.Value) (any, error) {
		oid, err := c.find(typeName, a[0].S)
		if oid == 0 {
			return value.Value{}, err
		}
		return oid, err
	}
}

func currentSchemas(_ *Catalog, a []value.Value) any {
	if withImplicit := a[0].IsTrue(); withImplicit {
		return []string{syntax.CatalogSchema, syntax.PublicSchema}
	}
	return []string{syntax.PublicSchema}
}

func encodingName(_ *Catalog, a []value.Value) any {
	if a[0].N == utf8Encoding {
		return "UTF8"
	}
	return ""
}

func encodingNumber(_ *Catalog, a []value.Value) any {
	if strings.EqualFold(a[0].S, "UTF8") {
		return utf8Encoding
	}
	return -1
}

func formatTypeCall(c *Catalog, a []value.Value) any {
	if a[0].IsNull() {
		return a[0]
	}
	return c.formatType(a[0].N, a[1])
}

func userName(c *Catalog, a []value.Value) any {
	if a[0].N == userOID {
		return c.session.User
	}
	return fmt.Sprintf("unknown (OID=%d)", a[0].N)
}

func quoteLiteral(_ *Catalog, a []value.Value) any {
	quoted := "'" + strings.ReplaceAll(a[0].S, "'", "''") + "'"
	if strings.Contains(quoted, `\`) {
		return "E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}

// prettySize uses the smallest unit in which the rounded number is below 10,240.
func prettySize(_ *Catalog, a []value.Value) any {
	const step = 1024
	const limit = 10 * step
	size := a[0].N
	if -limit < size && size < limit {
		return decimal(size) + " bytes"
	}
	halves := size / (step / 2)
	units := []string{"kB", "MB", "GB", "TB", "PB"}
	for len(units) > 1 && max(halves, -halves) >= 2*limit-1 {
		halves /= step
		units = units[1:]
	}
	return decimal((halves+int64(a[0].Sign()))/2) + " " + units[0]
}
