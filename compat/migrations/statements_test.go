package migrations_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// migrations returns the changes of an SQL database. The weights estimate how often each occurs in the history of a
// web application, where most migrations add a column, an index or a table. They must not follow from the results.
//
// Flyway runs statements that people have written. Liquibase, Alembic and Rails generate the same ones for most changes.
func (r *relational) migrations() []migration {
	all := []migration{
		{"add a nullable column", 20, r.addNullable},
		{"add a column with a default", 12, r.addWithDefault},
		{"add a column with a default that is then dropped (Django)", 8, r.addLikeDjango},
		{"add a column with the current time (Prisma)", 4, r.addCurrentTime},
		{"add a column with random values", 2, r.addRandom},
		{"add, fill and require a column", 8, r.addFillRequire},
		{"add an index", 10, r.addIndex},
		{"create a table", 8, r.createTable},
		{"drop a column", 8, r.dropColumn},
		{"rename a column", 6, r.renameColumn},
		{"change a default", 4, r.changeDefault},
		{"allow nulls", 3, r.allowNulls},
		{"fill and require a column", 3, r.fillRequire},
		{"update all rows", 5, r.backfill},
		{"widen a column", 8, r.widen},
		{"make the key a bigint", 2, r.widenKey},
		{"convert a column", 4, r.convert},
		{"replace a column by a converted copy", 2, r.replaceColumn},
		{"drop and add a column in one statement (Prisma)", 1, r.recreateColumn},
		{"roll back an added column, and add it again", 1, r.redoColumn},
		{"add a label to an enum", 3, r.addLabel},
		{"replace a label of an enum", 1, r.replaceLabel},
		{"delete a parent, which cascades", 4, r.cascade},
		{"truncate and load", 1, r.truncate},
		{"swap the table with a filtered copy", 1, r.swap},
	}
	if r.isMySQL {
		return append(all,
			migration{"gh-ost", 3, r.ghost}, migration{"pt-online-schema-change", 2, r.onlineSchemaChange})
	}
	return append(all, migration{"pg_repack", 2, r.repack})
}

// transaction runs a migration as the tools do. MySQL commits each change of the schema, so writes come between them.
func (r *relational) transaction(statements ...string) bool {
	if !r.isMySQL {
		r.exec("BEGIN; %s; COMMIT", strings.Join(statements, "; "))
		return true
	}
	for i, statement := range statements {
		if i > 0 && r.chance(50) {
			r.interleave()
		}
		r.exec("%s", statement)
	}
	return true
}

func alter(format string, args ...any) string {
	return "ALTER TABLE orders " + fmt.Sprintf(format, args...)
}

func (r *relational) newName(family string) string {
	r.serial++
	return fmt.Sprint(family, "_", r.serial)
}

// newColumn returns the name and the type of a column, and a value for it.
func (r *relational) newColumn() (name, sqlType, value string) {
	c := pick(r.random, [][3]string{
		{"title", "varchar(40)", "'none'"},
		{"title", "varchar(255)", "''"},
		{"code", "varchar(20)", "'0'"},
		{"quantity", "int", "0"},
		{"quantity", "bigint", "7"},
		{"flag", "boolean", "false"},
		{"flag", "boolean", "true"},
		{"amount", "decimal(10,2)", "1.50"},
		{"at", r.timestampType(), "'2024-05-06 07:08:09.123456'"},
		{"day", "date", "'2024-05-06'"},
		{"json", r.dialect("jsonb", "json"), r.dialect("'{}'", "('{}')")},
	}...)
	return r.newName(c[0]), c[1], c[2]
}

// choose returns a column other than the keys for which a test holds.
func (r *relational) choose(suits func(column) bool) (_ column, found bool) {
	columns := slices.DeleteFunc(slices.Clone(r.columns[migrated]), func(c column) bool {
		return c.name == "id" || c.name == "customer_id" || !suits(c)
	})
	if len(columns) == 0 {
		return column{}, false
	}
	return pick(r.random, columns...), true
}

func anyColumn(column) bool { return true }

// constant returns a value for a column that does not depend on the application's writes.
func (r *relational) constant(c column) string {
	c.name = strings.Replace(c.name, "body", "title", 1) // which is never large
	return c.literal(rand.New(rand.NewPCG(r.random.Uint64(), 0)))
}

// modify returns the clause that gives a column a type. MySQL needs the whole definition, and converts by itself.
func (r *relational) modify(c column, sqlType, using string) string {
	switch {
	case r.isMySQL && c.nullable:
		return "MODIFY " + c.name + " " + sqlType + " NULL"
	case r.isMySQL:
		return "MODIFY " + c.name + " " + sqlType + " NOT NULL"
	case using == "":
		return "ALTER COLUMN " + c.name + " TYPE " + sqlType
	}
	return fmt.Sprintf("ALTER COLUMN %[1]s DROP DEFAULT, ALTER COLUMN %[1]s TYPE %s USING %s", c.name, sqlType, using)
}

func (r *relational) setNullable(c column, nullable bool) string {
	c.nullable = nullable
	if r.isMySQL {
		return alter("%s", r.modify(c, c.definition, ""))
	}
	return alter("ALTER COLUMN %s %s NOT NULL", c.name, map[bool]string{true: "DROP", false: "SET"}[nullable])
}

func (r *relational) addNullable() bool {
	name, sqlType, _ := r.newColumn()
	return r.transaction(alter("ADD COLUMN %s %s", name, sqlType))
}

// addition returns the clause that adds a column with a default.
func (r *relational) addition() string {
	name, sqlType, value := r.newColumn()
	return fmt.Sprintf("ADD COLUMN %s %s DEFAULT %s%s", name, sqlType, value, pick(r.random, "", " NOT NULL"))
}

func (r *relational) addWithDefault() bool { return r.transaction(alter("%s", r.addition())) }

func (r *relational) addLikeDjango() bool {
	name, sqlType, value := r.newColumn()
	return r.transaction(
		alter("ADD COLUMN %s %s DEFAULT %s NOT NULL", name, sqlType, value),
		alter("ALTER COLUMN %s DROP DEFAULT", name))
}

func (r *relational) addCurrentTime() bool {
	definition := r.dialect(
		"timestamp(3) NOT NULL DEFAULT CURRENT_TIMESTAMP", "datetime(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3)")
	return r.transaction(alter("ADD COLUMN %s %s", r.newName("at"), definition))
}

// addRandom is not for MySQL, which rejects the statement as unsafe for replication.
func (r *relational) addRandom() bool {
	return !r.isMySQL &&
		r.transaction(alter("ADD COLUMN %s uuid NOT NULL DEFAULT gen_random_uuid()", r.newName("uuid")))
}

// addFillRequire has a migration for each step, or all in one.
func (r *relational) addFillRequire() bool {
	name, sqlType, value := r.newColumn()
	statements := []string{
		alter("ADD COLUMN %s %s", name, sqlType),
		fmt.Sprintf("UPDATE orders SET %s = %s WHERE id <= %d", name, value, initialRows/2),
		fmt.Sprintf("UPDATE orders SET %[1]s = %s WHERE %[1]s IS NULL", name, value),
		r.setNullable(column{name: name, definition: sqlType}, false),
	}
	defer r.writeNoNulls()()
	if r.chance(50) {
		return r.transaction(statements...)
	}
	for _, statement := range statements {
		r.transaction(statement)
		r.interleave()
	}
	return true
}

func (r *relational) writeNoNulls() (restore func()) {
	r.filling = true
	return func() { r.filling = false }
}

func (r *relational) addIndex() bool {
	c, found := r.choose(func(c column) bool { return c.kind() == numberKind || c.isTimestamp() })
	if found {
		// CONCURRENTLY would wait for the transactions of the other seeds.
		r.transaction(fmt.Sprintf("CREATE INDEX %s ON orders (%s)", r.newName("index"), c.name))
	}
	return found
}

func (r *relational) createTable() bool {
	name := r.newName("extra")
	return r.transaction(
		"CREATE TABLE "+name+" (id bigint PRIMARY KEY, title varchar(255))", "INSERT INTO "+name+" VALUES (1, 'a')")
}

func (r *relational) dropColumn() bool {
	c, found := r.choose(anyColumn)
	return found && r.transaction(alter("DROP COLUMN %s", c.name))
}

func (r *relational) renameColumn() bool {
	c, found := r.choose(anyColumn)
	return found && r.transaction(alter("RENAME COLUMN %s TO %s", c.name, r.newName(c.family())))
}

func (r *relational) changeDefault() bool {
	c, found := r.choose(func(c column) bool { return c.kind() == numberKind || c.isVarchar() })
	return found && r.transaction(alter("ALTER COLUMN %s SET DEFAULT %s", c.name, r.constant(c)))
}

func (r *relational) allowNulls() bool {
	c, found := r.choose(func(c column) bool { return !c.nullable })
	return found && r.transaction(r.setNullable(c, true))
}

func (r *relational) fillRequire() bool {
	defer r.writeNoNulls()()
	c, found := r.choose(func(c column) bool { return c.nullable })
	return found && r.transaction(
		fmt.Sprintf("UPDATE orders SET %[1]s = %s WHERE %[1]s IS NULL", c.name, r.constant(c)), r.setNullable(c, false))
}

func (r *relational) backfill() bool {
	c, found := r.choose(anyColumn)
	return found && r.transaction(fmt.Sprintf("UPDATE orders SET %s = %s", c.name, r.constant(c)))
}

// widening returns a clause that gives a column a type with more values, or "".
func (r *relational) widening() string {
	c, found := r.choose(func(c column) bool { return c.isVarchar() || c.isInteger() || c.isDecimal() })
	switch {
	case !found:
		return ""
	case c.isVarchar():
		return r.modify(c, pick(r.random, "varchar(255)", "varchar(500)", "text"), "")
	case c.isInteger():
		return r.modify(c, "bigint", "")
	}
	return r.modify(c, fmt.Sprintf("decimal(20,%d)", pick(r.random, c.digits, 4)), "")
}

func (r *relational) widen() bool {
	clause := r.widening()
	return clause != "" && r.transaction(alter("%s", clause))
}

func (r *relational) widenKey() bool {
	if r.columns[migrated][0].is("bigint") {
		return false
	}
	if r.isMySQL {
		return r.transaction(alter("MODIFY id bigint NOT NULL AUTO_INCREMENT"))
	}
	return r.transaction(alter("ALTER COLUMN id TYPE bigint USING id::bigint"))
}

// conversion returns a column, a type of another kind for it, and the expression of its new values.
func (r *relational) conversion() (c column, sqlType, using string, found bool) {
	target := func(c column) string {
		switch {
		case c.family() == "code" && c.kind() == textKind:
			return "int"
		case c.family() == "json" && c.kind() == textKind:
			return r.dialect("jsonb", "json")
		case c.is("date"):
			return r.timestampType()
		case c.is("timestamp without time zone"):
			return "timestamptz"
		case c.isInteger() && c.family() == "quantity":
			return pick(rand.New(rand.NewPCG(r.seed, 2)), "decimal(12,2)", "varchar(40)")
		case c.labels != nil:
			return "varchar(40)"
		}
		return ""
	}
	c, found = r.choose(func(c column) bool { return target(c) != "" })
	return c, target(c), r.dialect(c.name+"::"+target(c), c.name), found
}

func (r *relational) convert() bool {
	// Prices become cents. MySQL has no USING, so there that is an update.
	if c, found := r.choose(column.isDecimal); found && !r.isMySQL && r.chance(20) {
		return r.transaction(alter("%s", r.modify(c, "bigint", "round("+c.name+" * 100)")))
	}
	c, sqlType, using, found := r.conversion()
	return found && r.transaction(alter("%s", r.modify(c, sqlType, using)))
}

func (r *relational) replaceColumn() bool {
	c, sqlType, using, found := r.conversion()
	next := r.newName(c.family())
	return found && r.transaction(
		alter("ADD COLUMN %s %s", next, sqlType), fmt.Sprintf("UPDATE orders SET %s = %s", next, using),
		alter("DROP COLUMN %s", c.name), alter("RENAME COLUMN %s TO %s", next, c.name))
}

func (r *relational) recreateColumn() bool {
	c, sqlType, _, found := r.conversion()
	return found && r.transaction(alter("DROP COLUMN %[1]s, ADD COLUMN %[1]s %s", c.name, sqlType))
}

func (r *relational) redoColumn() bool {
	name, sqlType, _ := r.newColumn()
	add := alter("ADD COLUMN %s %s", name, sqlType)
	for _, statement := range []string{add, alter("DROP COLUMN %s", name)} {
		r.transaction(statement)
		r.interleave()
	}
	return r.transaction(add)
}

func (r *relational) chooseEnum() (column, bool) {
	return r.choose(func(c column) bool { return c.labels != nil })
}

func quoted(labels ...string) string { return "('" + strings.Join(labels, "', '") + "')" }

func (r *relational) addLabel() bool {
	c, found := r.chooseEnum()
	added := r.newName("label")
	if r.isMySQL {
		return found && r.transaction(alter("%s", r.modify(c, "enum"+quoted(append(c.labels, added)...), "")))
	}
	return found && r.transaction("ALTER TYPE state ADD VALUE '"+added+"'")
}

func (r *relational) replaceLabel() bool {
	c, found := r.chooseEnum()
	if !found {
		return false
	}
	old := c.labels[0]
	added := r.newName("label")
	labels := append(slices.Clone(c.labels[1:]), added)
	switch {
	case r.isMySQL: // without writes in between, which could use the old label
		r.exec("%s", alter("%s", r.modify(c, "enum"+quoted(append(labels, old)...), "")))
		r.exec("UPDATE orders SET %[1]s = '%[2]s' WHERE %[1]s = '%[3]s'", c.name, added, old)
		return r.transaction(alter("%s", r.modify(c, "enum"+quoted(labels...), "")))
	case r.chance(50):
		return r.transaction(fmt.Sprintf("ALTER TYPE state RENAME VALUE '%s' TO '%s'", old, added))
	}
	return r.transaction( // as Prisma does it
		"LOCK TABLE orders", // or a write after the next statement could use the old label
		fmt.Sprintf("UPDATE orders SET %[1]s = '%[2]s' WHERE %[1]s = '%[3]s'", c.name, labels[0], old),
		"CREATE TYPE state_new AS ENUM "+quoted(labels...),
		alter("%s", r.modify(c, "state_new", c.name+"::text::state_new")),
		"ALTER TYPE state RENAME TO state_old", "ALTER TYPE state_new RENAME TO state", "DROP TYPE state_old")
}

func (r *relational) cascade() bool {
	id := r.random.IntN(customers)
	r.exec("DELETE FROM customers WHERE id = %d", id)
	r.exec("INSERT INTO customers VALUES (%d)", id)
	return true
}

func (r *relational) truncate() bool {
	r.transaction("TRUNCATE TABLE orders")
	r.must(r.insert(rand.New(rand.NewPCG(r.random.Uint64(), 0)), migrated, coldRows))
	return true
}

func (r *relational) swap() bool {
	const fill = "INSERT INTO orders_new SELECT * FROM orders WHERE id % 3 <> 0"
	if r.isMySQL {
		r.exec("CREATE TABLE orders_new LIKE orders")
		return r.transaction(fill, "RENAME TABLE orders TO orders_old, orders_new TO orders", "DROP TABLE orders_old")
	}
	return r.transaction("CREATE TABLE orders_new (LIKE orders INCLUDING ALL)", fill,
		"ALTER TABLE orders RENAME TO orders_old", "ALTER TABLE orders_new RENAME TO orders",
		"DROP TABLE orders_old CASCADE")
}
