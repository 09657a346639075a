package migrations_test

import (
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"ottla.dev/ottla/internal/test/testbed"
)

// customers is the number of rows in the table that orders refers to, and that is captured but not copied.
const customers = 8

// A relational is a database of PostgreSQL or MySQL.
type relational struct {
	*history
	isMySQL    bool
	properties map[string]string
	conn       *sql.Conn
	columns    map[string][]column // as the catalog last had them
	lastID     map[string]int
	serial     int // for new names
	// filling makes the application write no nulls, as it must while a column is about to be required.
	filling bool
}

// A column is an entry of the catalog. Its name starts with a word that says what its text looks like.
type column struct {
	name, dataType string
	definition     string // in MySQL, with the size or the labels
	nullable       bool
	hasDefault     bool
	digits         int // after the point, of a decimal or of a second
	labels         []string
}

func startPostgres(w *wave) func(*history) source {
	server := testbed.StartPostgres(w.T, "timezone=UTC", "max_connections=300", "max_replication_slots=100")
	return func(h *history) source {
		server.Exec("postgres", "CREATE DATABASE "+h.name+" STRATEGY file_copy")
		r := &relational{history: h, properties: map[string]string{
			"connector.class":   "io.debezium.connector.postgresql.PostgresConnector",
			"database.hostname": server.Host,
			"database.port":     server.Port,
			"database.user":     testbed.PostgresUser,
			"database.dbname":   h.name,
			"slot.name":         h.name,
		}}
		return r.create("pgx", server.URL(h.name)+"&default_query_exec_mode=simple_protocol")
	}
}

// startMySQL turns GTIDs on in every other wave. They are off by default.
func startMySQL(w *wave) func(*history) source {
	options := []string{"--default-time-zone=+00:00", "--max-connections=500", "--skip-performance-schema"}
	if w.number%2 == 1 {
		options = append(options, "--gtid-mode=ON", "--enforce-gtid-consistency=ON")
	}
	server := testbed.StartMySQLVersion(w.T, "8.4", options...)
	return func(h *history) source {
		server.Exec("", "CREATE DATABASE "+h.name)
		r := &relational{history: h, isMySQL: true, properties: map[string]string{
			"connector.class":                     "io.debezium.connector.mysql.MySqlConnector",
			"database.hostname":                   server.Host,
			"database.port":                       server.Port,
			"database.user":                       testbed.MySQLUser,
			"database.server.id":                  fmt.Sprint(1000 + h.seed%seedsPerWave),
			"database.include.list":               h.name,
			"schema.history.internal.kafka.topic": h.name + "-history",
		}}
		return r.create("mysql", server.DSN(h.name))
	}
}

// dialect returns the text for the database.
func (r *relational) dialect(postgres, mysql string) string {
	if r.isMySQL {
		return mysql
	}
	return postgres
}

func (r *relational) create(driver, address string) *relational {
	db, err := sql.Open(driver, address)
	r.must(err)
	r.conn, err = db.Conn(r.Context())
	r.must(err)
	r.Cleanup(func() {
		_ = r.conn.Close()
		_ = db.Close()
	})
	r.columns = map[string][]column{}
	r.lastID = map[string]int{}
	key := "id " + r.dialect("serial", "int AUTO_INCREMENT") + " PRIMARY KEY"
	if !r.isMySQL {
		r.exec("CREATE TYPE state AS ENUM ('new', 'paid', 'sent')")
	}
	r.exec("CREATE TABLE customers (id int PRIMARY KEY)")
	r.exec("CREATE TABLE notes (%s, title varchar(40) NOT NULL, amount decimal(8,2), at %s)", key, r.timestampType())
	r.exec("CREATE TABLE orders (%s, customer_id int NOT NULL, title varchar(40) NOT NULL, code varchar(20), "+
		"json_text text, body text, quantity int NOT NULL DEFAULT 1, amount decimal(8,2), flag boolean, day date, at %s, "+
		"state %s NOT NULL, CONSTRAINT owner FOREIGN KEY (customer_id) REFERENCES customers (id) ON DELETE CASCADE)",
		key, r.timestampType(), r.dialect("state", "enum('new', 'paid', 'sent')"))
	r.journal = nil
	for id := range customers {
		r.must(r.run("INSERT INTO customers VALUES (%d)", id))
	}
	r.must(r.describe(bystander))
	r.must(r.insert(r.random, migrated, initialRows))
	r.must(r.insert(r.random, bystander, coldRows+1))
	r.properties["topic.prefix"] = r.name
	r.properties["database.password"] = testbed.Password
	// Without a list, the connector also captures the tables that the tools create for themselves.
	if r.chance(50) {
		r.properties["table.include.list"] = r.dialect("public", r.name) + "[.](orders|notes|customers)"
		r.journal = append(r.journal, "-- with table.include.list")
	}
	return r
}

func (r *relational) timestampType() string { return r.dialect("timestamp(6)", "datetime(6)") }

func (r *relational) config() map[string]string { return r.properties }

func (r *relational) topic(table string) string {
	return r.name + "." + r.dialect("public", r.name) + "." + table
}

func (r *relational) run(format string, args ...any) error {
	statement := fmt.Sprintf(format, args...)
	if _, err := r.conn.ExecContext(r.Context(), statement); err != nil {
		return fmt.Errorf("%.500s: %w", statement, err)
	}
	return nil
}

// exec runs a statement of a migration.
func (r *relational) exec(format string, args ...any) {
	r.Helper()
	r.journal = append(r.journal, fmt.Sprintf(format, args...)+";")
	r.must(r.run(format, args...))
	r.must(r.describe(migrated))
}

func (r *relational) query(statement string) (result []row, _ error) {
	rows, err := r.conn.QueryContext(r.Context(), statement)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	names, err := rows.Columns()
	for err == nil && rows.Next() {
		values := make([]any, len(names))
		for i := range values {
			values[i] = new(sql.NullString)
		}
		err = rows.Scan(values...)
		next := row{}
		for i, name := range names {
			if value := values[i].(*sql.NullString); value.Valid {
				next[name] = value.String
			}
		}
		result = append(result, next)
	}
	return result, errors.Join(err, rows.Err())
}

var label = regexp.MustCompile(`'(\w+)'`)

func (r *relational) describe(table string) error {
	const labels = `(SELECT string_agg(quote_literal(enumlabel), ',' ORDER BY enumsortorder) FROM pg_enum
		WHERE enumtypid = to_regtype(udt_name))`
	rows, err := r.query(fmt.Sprintf(`SELECT column_name AS name, data_type AS type, %s AS definition,
		is_nullable AS nullable, column_default AS fallback, coalesce(numeric_scale, datetime_precision) AS digits
		FROM information_schema.columns WHERE table_schema = '%s' AND table_name = '%s' ORDER BY ordinal_position`,
		r.dialect(labels, "column_type"), r.dialect("public", r.name), table))
	r.columns[table] = nil
	for _, entry := range rows {
		c := column{nullable: entry["nullable"] == "YES", hasDefault: entry["fallback"] != nil}
		c.name, _ = entry["name"].(string)
		c.dataType, _ = entry["type"].(string)
		c.definition, _ = entry["definition"].(string)
		c.digits, _ = strconv.Atoi(fmt.Sprint(entry["digits"]))
		for _, match := range label.FindAllStringSubmatch(c.definition, -1) {
			c.labels = append(c.labels, match[1])
		}
		r.columns[table] = append(r.columns[table], c)
	}
	return err
}

func (c column) is(types ...string) bool { return slices.Contains(types, c.dataType) }

func (c column) isBoolean() bool { return c.is("boolean", "tinyint") }
func (c column) isInteger() bool { return c.is("integer", "int") }
func (c column) isDecimal() bool { return c.is("numeric", "decimal") }
func (c column) isVarchar() bool { return c.is("character varying", "varchar") }
func (c column) isTimestamp() bool {
	return c.is("datetime") || strings.HasPrefix(c.dataType, "timestamp")
}

// family returns the word with which the name starts.
func (c column) family() string {
	word, _, _ := strings.Cut(c.name, "_")
	return word
}

func (c column) kind() kind {
	const millisecondDigits = 3
	switch {
	case c.isBoolean(), c.isInteger(), c.isDecimal(), c.is("bigint"):
		return numberKind
	case c.is("json", "jsonb"):
		return jsonKind
	case c.is("date"):
		return dateKind
	case c.isTimestamp() && c.digits <= millisecondDigits:
		return millisKind
	case c.isTimestamp():
		return microsKind
	}
	return textKind
}

// literal returns a value that uses what the column's type allows, so that a copy with the old type cannot hold it.
func (c column) literal(random *rand.Rand) string {
	moment := time.UnixMicro(1_700_000_000_000_000 + random.Int64N(50_000_000_000_000)).UTC()
	switch {
	case c.family() == "customer":
		return fmt.Sprint(random.IntN(customers))
	case c.labels != nil:
		return "'" + pick(random, c.labels...) + "'"
	case c.isBoolean():
		return pick(random, "true", "false")
	case c.isInteger():
		return fmt.Sprint(random.IntN(1000))
	case c.is("bigint"):
		return fmt.Sprint(random.Int64N(1 << 40))
	case c.isDecimal():
		return fmt.Sprintf("%.*f", c.digits, random.Float64()*1000)
	case c.is("date"):
		return moment.Format("'2006-01-02'")
	case c.isTimestamp():
		return moment.Format("'2006-01-02 15:04:05.000000'")
	case c.family() == "json":
		return fmt.Sprintf(`'{"n":%d,"tags":["a"]}'`, random.IntN(100))
	case c.family() == "uuid":
		return fmt.Sprintf("'%08x-0000-4000-8000-%012x'", random.Uint32(), random.Uint32())
	case c.family() == "code":
		return fmt.Sprintf("'%d'", random.IntN(100_000))
	case c.family() == "body" && random.IntN(8) == 0:
		return "'" + largeText(random) + "'"
	}
	return fmt.Sprintf("'%s %d'", pick(random, "tea", "Käse", "it''s"), random.IntN(1000))
}

// largeText is stored outside its row, so PostgreSQL leaves it out of updates that do not change it.
func largeText(random *rand.Rand) string {
	noise := make([]byte, 2000)
	for i := range noise {
		noise[i] = byte(random.Uint32())
	}
	return hex.EncodeToString(noise)
}

func (r *relational) value(random *rand.Rand, c column) string {
	switch n := random.IntN(10); {
	case n == 0 && c.nullable && !r.filling:
		return "NULL"
	case n == 1 && c.hasDefault:
		return "DEFAULT"
	}
	return c.literal(random)
}

func (r *relational) insert(random *rand.Rand, table string, count int) error {
	var names, rows []string
	for _, c := range r.columns[table][1:] {
		names = append(names, c.name)
	}
	for range count {
		r.lastID[table]++
		values := []string{r.id(table, r.lastID[table])}
		for _, c := range r.columns[table][1:] {
			values = append(values, r.value(random, c))
		}
		rows = append(rows, "("+strings.Join(values, ", ")+")")
	}
	return r.run("INSERT INTO %s (id, %s) VALUES %s", table, strings.Join(names, ", "), strings.Join(rows, ", "))
}

// id returns the key of the row with a number. Once the key is a bigint, every other one needs that.
func (r *relational) id(table string, n int) string {
	if r.columns[table][0].is("bigint") && n%2 == 0 {
		return fmt.Sprint(n + 1<<32)
	}
	return fmt.Sprint(n)
}

func (r *relational) write(random *rand.Rand, table string) error {
	id := r.id(table, coldRows+1+random.IntN(r.lastID[table]-coldRows))
	switch random.IntN(5) {
	case 0, 1:
		return r.insert(random, table, 1)
	case 2:
		return r.run("DELETE FROM %s WHERE id = %s", table, id)
	}
	c := pick(random, r.columns[table][1:]...)
	return r.run("UPDATE %s SET %s = %s WHERE id = %s", table, c.name, r.value(random, c), id)
}

func (r *relational) mark(id int, text string) error {
	return r.run("INSERT INTO notes (id, title) VALUES (%d, '%s')", id, text)
}

func (r *relational) read(table string) (_ *original, err error) {
	o := &original{key: "id", kinds: map[string]kind{}}
	for _, c := range r.columns[table] {
		o.kinds[c.name] = c.kind()
	}
	o.rows, err = r.query("SELECT * FROM " + table)
	return o, err
}
