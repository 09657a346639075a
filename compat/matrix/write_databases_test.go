package matrix_test

import (
	"database/sql"
	"fmt"
	"hash/crc32"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	ct "ottla.dev/ottla/internal/test/changetest"
	"ottla.dev/ottla/internal/test/testbed"
)

// A dialect is the SQL of a database.
type dialect struct {
	types   map[ct.Kind]string
	literal func(kind ct.Kind, text string) string
}

var decimalType = fmt.Sprintf("decimal(%d,%d)", ct.DecimalDigits, ct.DecimalScale)

func sqlText(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

var postgresSQL = dialect{
	types: map[ct.Kind]string{
		ct.Bool: "boolean", ct.Int32: "integer", ct.Int64: "bigint", ct.Float32: "real", ct.Float64: "double precision",
		ct.Decimal: decimalType, ct.Numeric: "numeric", ct.Text: "text", ct.Bytes: "bytea", ct.Date: "date",
		ct.Time: "time", ct.Timestamp: "timestamp", ct.Instant: "timestamptz", ct.Interval: "interval",
		ct.UUID: "uuid", ct.JSON: "jsonb", ct.Texts: "text[]",
	},
	literal: func(kind ct.Kind, text string) string {
		switch kind {
		case ct.Bytes:
			text = `\x` + text
		case ct.Texts:
			text = "{" + text[1:len(text)-1] + "}"
		default:
		}
		return sqlText(text)
	},
}

var mySQL = dialect{
	types: map[ct.Kind]string{
		ct.Bool: "boolean", ct.Int32: "int", ct.Int64: "bigint", ct.Float32: "float", ct.Float64: "double",
		ct.Decimal: decimalType, ct.Text: "text", ct.Bytes: "blob", ct.Date: "date", ct.Time: "time(6)",
		ct.Timestamp: "datetime(6)", ct.Instant: "timestamp(6)", ct.JSON: "json",
	},
	literal: func(kind ct.Kind, text string) string {
		switch kind {
		case ct.Bool:
			return text
		case ct.Bytes:
			return "x'" + text + "'"
		case ct.Instant:
			text = strings.TrimSuffix(text, "Z") // the server's time zone is UTC
		default:
		}
		return sqlText(strings.ReplaceAll(text, `\`, `\\`))
	},
}

var mySQLLimitations = ct.Limitations{Kinds: []ct.Kind{ct.Numeric, ct.Interval, ct.UUID, ct.Texts}, Value: isNotFinite}

// definition returns the columns of CREATE TABLE.
func (d dialect) definition(columns []ct.Column) string {
	var all []string
	for _, c := range columns {
		all = append(all, c.Name+" "+d.types[c.Kind])
	}
	return "(" + strings.Join(all, ", ") + ", PRIMARY KEY (id))"
}

// statement returns the SQL of a change of the recording's table.
func (d dialect) statement(r *recording, i int) string {
	change := r.table.Changes[i]
	var names, values []string
	for _, c := range r.table.Columns {
		if text, has := change.Row[c.Name]; has {
			names = append(names, c.Name)
			values = append(values, d.literal(c.Kind, text))
		}
	}
	switch change.Step {
	case ct.Insert:
		return fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)",
			r.name, strings.Join(names, ","), strings.Join(values, ","))
	case ct.Update, ct.ChangeKey:
		return fmt.Sprintf("UPDATE %s SET %s = %s WHERE id = %s", r.name, names[0], values[0], change.ID)
	case ct.Delete:
		return fmt.Sprintf("DELETE FROM %s WHERE id = %s", r.name, change.ID)
	case ct.Rename:
		return fmt.Sprintf("ALTER TABLE %s RENAME COLUMN %s TO %s", r.name, ct.OldName, ct.NewName)
	default:
		return "TRUNCATE TABLE " + r.name
	}
}

// query runs a statement in PostgreSQL, and returns the JSON in the first column of its result.
func (b *bed) query(database, statement string) (values []any, _ error) {
	conn, err := pgconn.Connect(b.Context(), b.postgres.URL(database))
	if err != nil {
		return nil, err
	}
	defer conn.Close(b.Context())
	result := conn.ExecParams(b.Context(), statement, nil, nil, nil, nil).Read()
	for _, row := range result.Rows {
		values = append(values, parseJSON(string(row[0])))
	}
	return values, result.Err
}

func (b *bed) execMySQL(server *testbed.MySQL, database, statement string) error {
	db, err := sql.Open("mysql", server.DSN(database))
	if err != nil {
		return err
	}
	defer db.Close()
	_, err = db.ExecContext(b.Context(), statement)
	return err
}

// A database is the recording's own database in one of the servers, with the table of the same name.
type database struct {
	url     string   // for `ottla connect capture`
	topic   string   // of change capture
	capture settings // as in the manual's example
	jdbc    settings
	apply   func(i int) error
}

func postgresDatabase(r *recording) (database, error) {
	server := r.postgres
	exec := func(database, statement string) error {
		_, err := r.query(database, statement)
		return err
	}
	db := database{
		url:   server.URL(r.name),
		topic: r.name + ".public." + r.name,
		capture: settings{
			"database.hostname": server.Host, "database.port": server.Port, "database.dbname": r.name,
			"database.user": testbed.PostgresUser, "database.password": testbed.Password,
			"topic.prefix": r.name, "slot.name": r.name, "table.include.list": "public." + r.name,
		},
		jdbc: settings{
			"connection.url":  "jdbc:postgresql://" + net.JoinHostPort(server.Host, server.Port) + "/" + r.name,
			"connection.user": testbed.PostgresUser, "connection.password": testbed.Password,
		},
		apply: func(i int) error { return exec(r.name, postgresSQL.statement(r, i)) },
	}
	if err := exec("postgres", "CREATE DATABASE "+r.name); err != nil {
		return db, err
	}
	return db, exec(r.name, "CREATE TABLE "+r.name+postgresSQL.definition(r.table.Columns))
}

func mySQLDatabase(r *recording) (database, error) { return r.databaseIn(r.mysql) }

func mariaDBDatabase(r *recording) (database, error) { return r.databaseIn(r.mariaDB) }

func (r *recording) databaseIn(server *testbed.MySQL) (database, error) {
	address := net.JoinHostPort(server.Host, server.Port)
	db := database{
		url:   fmt.Sprintf("mysql://%s:%s@%s/%s", testbed.MySQLUser, testbed.Password, address, r.name),
		topic: r.name + "." + r.name + "." + r.name,
		capture: settings{
			"database.hostname": server.Host, "database.port": server.Port,
			"database.user": testbed.MySQLUser, "database.password": testbed.Password,
			"database.server.id": fmt.Sprint(crc32.ChecksumIEEE([]byte(r.name))/2 + 2),
			"topic.prefix":       r.name, "database.include.list": r.name,
			"schema.history.internal.kafka.topic": r.name + "-history",
		},
		jdbc: settings{
			"connection.url":  "jdbc:mysql://" + address + "/" + r.name,
			"connection.user": testbed.MySQLUser, "connection.password": testbed.Password,
		},
		apply: func(i int) error { return r.execMySQL(server, r.name, mySQL.statement(r, i)) },
	}
	return db, r.execMySQL(server, "", fmt.Sprintf("CREATE DATABASE %[1]s; CREATE TABLE %[1]s.%[1]s %s",
		r.name, mySQL.definition(r.table.Columns)))
}

// fill creates a database, and makes the inserts with which the table starts. It returns their number.
func (r *recording) fill(create func(*recording) (database, error)) (db database, inserts int, err error) {
	db, err = create(r)
	for ; err == nil && inserts < len(r.table.Changes) && r.table.Changes[inserts].Step == ct.Insert; inserts++ {
		err = db.apply(inserts)
	}
	return db, inserts, err
}

// capturing returns the function that captures a database with the manual's config, or else with the command. The
// connector of the command stays, because its SQL table depends on it.
func capturing(create func(*recording) (database, error), byCommand bool) func(*recording) error {
	return func(r *recording) error {
		db, inserts, err := r.fill(create)
		if err != nil {
			return err
		}
		r.topic = db.topic
		if byCommand {
			r.sqlTable = r.name
			_, err = r.ottla("",
				append([]string{"connect", "capture", db.url, r.name}, flagsOf("--set", r.extra)...)...)
		} else {
			err = r.startSource(db.capture)
		}
		if err == nil {
			err = r.settle(inserts)
		}
		if err != nil {
			return err
		}
		// A snapshot and the log give values in different forms, so a table that has only inserts gets each row twice.
		if inserts == len(r.table.Changes) {
			r.table.Changes = slices.Clone(r.table.Changes)
			for _, change := range r.table.Changes[:inserts] {
				change.Row = maps.Clone(change.Row)
				change.Row[ct.ID] += "0"
				r.table.Changes = append(r.table.Changes, change)
			}
		}
		return r.play(inserts, db.apply)
	}
}

func polling(create func(*recording) (database, error)) func(*recording) error {
	return func(r *recording) error {
		db, inserts, err := r.fill(create)
		if err != nil {
			return err
		}
		defer r.deleteConnector(r.name)
		config := settings{"table.whitelist": r.name, "mode": "incrementing", "incrementing.column.name": ct.ID}
		if err := r.startSource(merged(db.jdbc, config, settings{"topic.prefix": ""})); err != nil {
			return err
		}
		return r.settle(inserts)
	}
}

func databaseWriters() []*writer {
	const jdbcSource = "io.confluent.connect.jdbc.JdbcSourceConnector"
	of := func(name, class string, s shape, l ct.Limitations, write func(*recording) error) writer {
		return writer{
			name: name, plugins: []string{class}, shape: s, limitations: l, write: write,
			needsServer: true, isEncoded: true,
		}
	}
	postgres := func(name string, byCommand bool) writer {
		return of(name, "io.debezium.connector.postgresql.PostgresConnector", events, ct.Limitations{},
			capturing(postgresDatabase, byCommand))
	}
	mysql := func(name string, byCommand bool) writer {
		return of(name, "io.debezium.connector.mysql.MySqlConnector", events, mySQLLimitations,
			capturing(mySQLDatabase, byCommand))
	}
	return slices.Concat(
		inFormats(postgres("postgres-command", true), connectJSON),
		inFormats(postgres("postgres", false), connectFormats...),
		inFormats(mysql("mysql-command", true), connectJSON),
		inFormats(mysql("mysql", false), connectFormats...),
		inFormats(of("mariadb", "io.debezium.connector.mariadb.MariaDbConnector", events, mySQLLimitations,
			capturing(mariaDBDatabase, false)), connectJSON),
		inFormats(of("jdbc-postgres", jdbcSource, keyless, ct.Limitations{}, polling(postgresDatabase)),
			connectFormats...),
		inFormats(of("jdbc-mysql", jdbcSource, keyless, mySQLLimitations, polling(mySQLDatabase)), connectJSON),
	)
}
