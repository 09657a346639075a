package inventory

import (
	"encoding/hex"
	"regexp"
	"strings"

	"ottla.dev/ottla/internal/client/cutover"
)

// The default 'new' appears as 'new'::text in PostgreSQL, as new in MySQL, and as convert(X'6e6577' using utf8mb4) in
// a text column that the sink has created in MariaDB. This file reduces each spelling to the value, so that a plan can
// compare the defaults of two kinds of databases.

var (
	postgresConstant = regexp.MustCompile(
		`^\(?(?:B?'((?:[^']|'')*)'|(-?[0-9.]+|true|false|NULL))\)?(?:::[\pL\w ."\[\]]+(?:\([0-9,]+\)[a-z \[\]]*)?)*$`)

	mysqlString   = regexp.MustCompile(`'(?:[^'\\]|''|\\.)*'`)
	mysqlConstant = regexp.MustCompile(`^(?:b|_\w+)?(` + mysqlString.String() + `)$`)
	mysqlNumber   = regexp.MustCompile(`^-?[0-9.]+(?:e[-+]?\d+)?$`)
	mysqlHex      = regexp.MustCompile(`^(?:convert\()?(?:[Xx]'|0x)([[:xdigit:]]*)'?(?: using utf8mb4\))?$`)
	emptyDefault  = regexp.MustCompile(`^(?: NOT NULL| NULL)? DEFAULT ''(?: |$)`)
)

func setPostgresDefault(c *cutover.Column, expression string) {
	c.Default = expression
	switch m := postgresConstant.FindStringSubmatch(expression); {
	case m == nil:
		c.IsComputed = expression != ""
	case m[2] == "NULL":
		c.Default = ""
	case m[2] != "":
		c.Constant = strings.NewReplacer("true", "1", "false", "0").Replace(m[2])
	case c.Family == cutover.Binary:
		c.Constant = fromHex(strings.TrimPrefix(m[1], `\x`))
	default:
		c.Constant = strings.ReplaceAll(m[1], "''", "'")
	}
}

// setMariaDBDefault takes SQL, in which a constant is quoted unless it is a number.
func setMariaDBDefault(c *cutover.Column, expression string) {
	if expression == "NULL" || expression == "" {
		return
	}
	c.Default = expression
	quoted := mysqlConstant.FindStringSubmatch(expression)
	digits := mysqlHex.FindStringSubmatch(expression)
	switch {
	case quoted != nil:
		c.Constant = unescape(quoted[1])
	case digits != nil:
		c.Constant = fromHex(digits[1])
	case mysqlNumber.MatchString(expression):
		c.Constant = expression
	default:
		c.IsComputed = true
	}
}

// setMySQLDefault takes a bare value, or an expression whose quotes are escaped once more.
func setMySQLDefault(c *cutover.Column, shown string, isExpression bool) {
	switch {
	case isExpression:
		setMariaDBDefault(c, strings.NewReplacer(`\\`, `\`, `\'`, `'`).Replace(shown))
	case strings.HasPrefix(shown, "CURRENT_TIMESTAMP"), c.Family == "bit",
		c.Family == cutover.Binary && mysqlHex.MatchString(shown):
		setMariaDBDefault(c, shown)
	default:
		c.Default = shown
		c.Constant = shown
	}
}

// unescape returns the value of a string constant of MySQL.
func unescape(quoted string) string {
	return strings.NewReplacer("''", "'", `\'`, "'", `\\`, `\`, `\n`, "\n", `\r`, "\r", `\0`, "\x00", `\Z`, "\x1a").
		Replace(quoted[1 : len(quoted)-1])
}

func fromHex(digits string) string {
	value, _ := hex.DecodeString(digits)
	return string(value)
}
