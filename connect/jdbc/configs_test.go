package jdbc

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
)

func links(name string) topic {
	return newTopic(name, field("code", connect.TypeString), field("n", connect.TypeInt64))
}

// A table that the sink creates keeps apart keys that MySQL's default collations merge.
func similarKeys(d *db) {
	for connector, config := range map[int]props{confluentSink: upserts(), debeziumSink: replica()} {
		t := links(fmt.Sprint("t", connector))
		w := d.sink(connector, config)
		w.put(t.row("aB", 1), t.row("Ab", 2), t.row("e", 3), t.row("é", 4), t.row("e ", 5), t.row("😀", 6),
			t.row("😁", 7))
		w.put(t.tombstone("AB"), t.tombstone("e"), t.row("Ab", 8))
		d.want("SELECT code, n FROM "+t.name+" ORDER BY n", "aB|1 é|4 e |5 😀|6 😁|7 Ab|8")
	}
}

// Neither may a created key column round numbers.
func longNumericKeys(d *db) {
	number := semantic(connect.TypeStruct, "data.VariableScaleDecimal")
	number.Fields = []connect.Field{field("scale", connect.TypeInt32), field("value", connect.TypeBytes)}
	t := newTopic("t", named("id", number), field("n", connect.TypeInt64))
	key := func(digits string) *connect.Struct {
		return &connect.Struct{Schema: t.key.Fields[0].Schema, Values: []any{int32(0), decimal(digits).Bytes()}}
	}
	w := d.sink(debeziumSink, replica())
	w.put(t.row(key("9007199254740992"), 1), t.row(key("9007199254740993"), 2), t.row(key("9007199254740994"), 3))
	w.put(t.tombstone(key("9007199254740993")))
	d.want("SELECT n FROM t ORDER BY n", "1 3")
}

// A key that its column would round must not change or delete the row of another key.
func roundedKeys(d *db) {
	for i, c := range []struct {
		column, exact, rounded string
	}{
		{"decimal(5,1)", "1.20", "1.24"},
		{"bigint", "1", "1.2"},
		{d.pick("real", "float", ""), "16777216", "16777217"},
		{"double precision", "9007199254740992", "9007199254740993"},
		{d.pick("timestamp(0)", "datetime", ""), "2024-01-02 03:04:05.000", "2024-01-02 03:04:05.1"},
		{"time(2)", "03:04:05.12", "03:04:05.123"},
		{"date", "2024-01-02 00:00:00", "2024-01-02 00:00:01"},
	} {
		t := links(fmt.Sprint("t", i))
		d.exec("CREATE TABLE " + t.name + " (code " + c.column + " PRIMARY KEY, n bigint)")
		w := d.sink(confluentSink, upserts())
		w.put(t.row(c.exact, 1))
		d.wantError(w.try(t.row(c.rounded, 2)), "would round the key")
		d.wantError(w.try(t.tombstone(c.rounded)), "would round the key")
		d.want("SELECT n FROM "+t.name, "1")
	}
}

// In an existing table, a key must not change or delete the row of another key.
func keyCollisions(d *db) {
	d.exec("CREATE TABLE t (code varchar(9) CHARACTER SET latin1 PRIMARY KEY, n bigint)",
		"CREATE TABLE padded (code char(4) PRIMARY KEY, n bigint)",
		"CREATE TABLE prefix (code text CHARACTER SET utf8mb4 COLLATE utf8mb4_bin, n bigint, PRIMARY KEY (code(2)))",
		"CREATE TABLE pair (n bigint, code varchar(9), PRIMARY KEY (n, code))",
		"CREATE TABLE bare (code varchar(9) PRIMARY KEY)")
	t := links("t")
	w := d.sink(confluentSink, upserts())
	w.put(t.row("aB", 1), t.row("é", 2), t.row("é", 3), t.tombstone("x"))
	for _, r := range []connect.Record{t.row("Ab", 4), t.row("aB ", 4), t.tombstone("É")} {
		d.wantError(w.try(r), "key collision", "utf8mb4_0900_bin")
	}
	d.wantError(d.sink(confluentSink, upserts(), props{"insert.mode": "update"}).try(t.row("AB", 4)), "key collision")
	d.wantError(w.try(t.row("o", 4), t.row("ó", 4)), "key collision")
	w.Tolerate = true
	w.put(t.row("k", 5), t.row("K", 6), t.row("z", 7), t.tombstone("K"))
	d.want("SELECT * FROM t ORDER BY n", "aB|1 é|3 k|5 z|7")
	d.sink(confluentSink, upserts(), props{"ottla.merge.equal.keys": "true"}).put(t.row("AB", 0), t.tombstone("Z"))
	d.want("SELECT * FROM t ORDER BY n", "aB|0 é|3 k|5")

	w = d.sink(confluentSink, upserts())
	padded := links("padded")
	w.put(padded.row("a   ", 1), padded.row("a   ", 2))
	d.want("SELECT * FROM padded", "a|2")
	prefix := links("prefix")
	w.put(prefix.row("abc", 1), prefix.row("abc", 2), prefix.row("b", 3))
	d.wantError(w.try(prefix.row("abd", 4)), "key collision")
	pair := links("pair")
	both := d.sink(confluentSink, props{"insert.mode": "upsert", "pk.mode": "record_value"})
	both.put(pair.row("a", 1), pair.row("A", 2), pair.row("a", 1))
	d.wantError(both.try(pair.row("b", 1), pair.row("A", 1)), "key collision")
	bare := newTopic("bare", field("code", connect.TypeString))
	w.put(bare.row("a"), bare.row("a"))
	d.wantError(w.try(bare.row("A")), "key collision")
}

// The same holds for PostgreSQL's and SQLite's ways to ignore case.
func caseInsensitiveKeys(d *db) {
	columns := []string{"text COLLATE NOCASE", "clob"}
	indexes := []string{"", "COLLATE NOCASE"}
	if d.dialect == "postgres" {
		d.exec("CREATE EXTENSION citext", "CREATE DOMAIN email AS citext",
			"CREATE COLLATION ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false)")
		columns = []string{"citext", "email", "char(4) COLLATE ci", "text"}
		indexes = []string{"", "", "", "COLLATE ci"}
	}
	for i, column := range columns {
		t := links(fmt.Sprint("t", i))
		d.exec("CREATE TABLE "+t.name+" (code "+column+", n bigint)",
			"CREATE UNIQUE INDEX i"+t.name+" ON "+t.name+" (code "+indexes[i]+")")
		w := d.sink(confluentSink, upserts())
		updates := d.sink(confluentSink, upserts(), props{"insert.mode": "update"})
		w.put(t.row("aB", 1), t.row("b", 2), t.row("c", 3), t.row("aB", 4), t.tombstone("c"), t.tombstone("x"))
		updates.put(t.row("b", 5))
		d.wantError(w.try(t.row("z", 0), t.row("Ab", 0)), "key collision", d.pick("deterministic", "", "BINARY"))
		d.wantError(w.try(newTopic(t.name, t.key.Fields[0]).row("B")), "key collision")
		if indexes[i] == "" { // an index does not decide what a condition matches
			d.wantError(w.try(t.tombstone("B")), "key collision")
			d.wantError(updates.try(t.row("B", 0)), "key collision")
		}
		w.Tolerate = true
		w.put(t.row("k", 6), t.row("K", 7), t.row("z", 8))
		query := "SELECT trim(code), n FROM " + t.name + " ORDER BY n"
		d.want(query, "aB|4 b|5 k|6 z|8")
		d.sink(confluentSink, upserts(), props{"ottla.merge.equal.keys": "true"}).put(t.row("AB", 0))
		d.want(query, "aB|0 b|5 k|6 z|8")
	}
	d.exec("CREATE TABLE pair (code " + columns[0] + ", n bigint, PRIMARY KEY (n, code))")
	pair := links("pair")
	both := d.sink(confluentSink, props{"insert.mode": "upsert", "pk.mode": "record_value"})
	both.put(pair.row("a", 1), pair.row("A", 2), pair.row("a", 1))
	d.wantError(both.try(pair.row("a", 3), pair.row("A", 1), pair.row("a", 2)), "key collision")
}

// MySQL's upsert matches a row through any unique index, and must not overwrite that of another key.
func secondUniqueIndex(d *db) {
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY, name varchar(9) UNIQUE)",
		"CREATE TABLE swapped (id bigint UNIQUE, name varchar(9) PRIMARY KEY)",
		"CREATE TABLE base LIKE t", "CREATE VIEW v AS SELECT * FROM base")
	for _, name := range []string{"t", "swapped", "v"} {
		t := people(name)
		w := d.sink(confluentSink, upserts())
		w.put(t.row(1, "a"), t.row(2, "b"), t.row(1, "c"), t.row(2, "b"))
		d.wantError(w.try(t.row(3, "C")), "the row of a different key", "pk.fields")
		d.wantError(w.try(t.row(2, "C")), "uplicate")
		w.Tolerate = true
		w.put(t.row(4, "d"), t.row(5, "D"), t.row(6, "e"))
		d.want("SELECT * FROM "+name+" ORDER BY id", "1|c 2|b 4|d 6|e")
	}
	d.sink(confluentSink, upserts(), props{"ottla.merge.equal.keys": "true"}).put(people("t").row(3, "C"))
	d.want("SELECT * FROM t WHERE name = 'c'", "1|C")

	// Without pk.fields, all fields are the key, and the table's own key selects the row to replace.
	d.exec("CREATE TABLE whole (id bigint PRIMARY KEY, a text, b text)")
	t := newTopic("whole",
		field("id", connect.TypeInt64), field("a", connect.TypeString), field("b", connect.TypeString))
	w := d.sink(confluentSink, props{"insert.mode": "upsert", "pk.mode": "record_value"})
	w.put(t.row(1, "a", "b"), t.row(1, "c", "d"))
	d.want("SELECT * FROM whole", "1|c|d")
}

// An upsert must not store the key 0 as the next number, which belongs to another row.
func zeroKey(d *db) {
	d.exec("CREATE TABLE t (id bigint AUTO_INCREMENT PRIMARY KEY, name text)")
	t := people("t")
	d.wantError(d.sink(confluentSink, upserts()).try(t.row(0, "a")), "NO_AUTO_VALUE_ON_ZERO")
	d.sink(confluentSink, upserts(), props{"connection.sessionVariables": "sql_mode='NO_AUTO_VALUE_ON_ZERO'"}).
		put(t.row(0, "b"), t.row(1, "c"))
	d.sink(confluentSink, upserts(), props{"insert.mode": "insert"}).put(t.row(0, "d"))
	d.want("SELECT * FROM t ORDER BY id", "0|b 1|c 2|d")
}

// A user's first authentication without TLS needs the server's public key.
func publicKey(d *db) {
	path := filepath.Join(d.TempDir(), "public.pem")
	status := must(d.rows("SHOW STATUS LIKE 'Caching_sha2_password_rsa_public_key'"))
	_, key, _ := strings.Cut(status, "|")
	if err := os.WriteFile(path, []byte(key), 0o600); err != nil {
		d.Fatal(err)
	}
	d.exec("CREATE USER first IDENTIFIED WITH caching_sha2_password BY 'secret'", "GRANT ALL ON "+d.name+".* TO first")
	d.url, _, _ = strings.Cut(d.url, "?")
	d.url += "?user=first&password=secret&useSSL=false&allowPublicKeyRetrieval=false"
	d.wantError(d.validate(confluentSink), "Access denied", "serverRSAPublicKeyFile")
	d.sink(confluentSink, props{"connection.serverRSAPublicKeyFile": path})
	d.sink(confluentSink) // the server has cached the password
}

// A parameter that changes only what is read is no reason to reject a sink, and a source warns of it.
func readingParameters(d *db) {
	d.url += "&maxRows=5&blobsAreStrings=true&passwordCharacterEncoding=UTF-8&allowPublicKeyRetrieval=false"
	d.sink(debeziumSink, replica(), props{"hibernate.jdbc.time_zone": "UTC"}).put(people("t").row(1, "a"))
	d.wantError(d.validate(debeziumSink, props{"hibernate.jdbc.time_zone": "Asia/Tokyo"}), "use.time.zone")
	c, env := d.env(confluentSource, props{"mode": "bulk"})
	problems := c.Validate(d.Context(), env)
	if connect.Errors(problems) != nil || !strings.Contains(fmt.Sprint(problems), "maxrows is not supported") {
		d.Errorf("got the problems %v, want only a warning", problems)
	}
}

func quotedTableNames(d *db) {
	quoted := d.pick(`"My.""Orders"""`, "`My``Orders`", "`My``Orders`")
	d.exec("CREATE TABLE " + quoted + " (id bigint, name text)")
	t := people("t")
	format := d.pick("public.", "`"+d.name+"`.", "") + quoted
	d.sink(confluentSink, props{"table.name.format": format, "auto.create": "true"}).put(t.row(1, "a"))
	d.sink(debeziumSink, props{"collection.name.format": format, "quote.identifiers": "true"}).put(t.row(2, "b"))
	d.sink(confluentSink, props{"table.name.format": quoted, "auto.create": "true"}).put(t.row(3, "c"))
	d.want("SELECT * FROM "+quoted+" ORDER BY id", "1|a 2|b 3|c")
	w := d.sink(confluentSink, props{"table.name.format": quoted[:3], "auto.create": "true"})
	d.wantError(w.try(t.row(1, "a")), "a quote must enclose a whole name")
}

func stringValues(d *db) {
	r := people("t").tombstone(1)
	r.ValueSchema = &connect.Schema{Type: connect.TypeString}
	r.Value = "text"
	d.sink(confluentSink, upserts(), props{"string.output.value.column.name": "body"}).put(r)
	d.want("SELECT id, body FROM t", "1|text")
	w := d.sink(confluentSink, upserts(), props{"string.output.value.column.name": "id"})
	d.wantError(w.try(r), "a column of the key")
}

func hiddenValues(d *db) {
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY, name integer)")
	r := people("t").row(1, "confidential")
	d.wantError(d.sink(confluentSink).try(r), "confidential")
	err := d.sink(confluentSink, props{"trim.sensitive.log": "true"}).try(r)
	d.wantError(err, "hidden")
	if strings.Contains(fmt.Sprint(err), "confidential") {
		d.Errorf("the error quotes the value: %v", err)
	}
}

// The source's Decimal for a numeric without a size has more places than MySQL's decimals.
func longDecimals(d *db) {
	t := newTopic("t", field("id", connect.TypeInt64), named("amount", connect.DecimalSchema(127)))
	d.sink(confluentSink, upserts()).put(t.row(1, decimal("19.99"+strings.Repeat("0", 125))))
	d.want("SELECT count(*) FROM t WHERE amount = 19.99", "1")
}

func (d *db) validate(connector int, all ...props) error {
	c, env := d.env(connector, all...)
	return connect.Errors(c.Validate(d.Context(), env))
}

func postgresParameters(d *db) {
	d.wantError(d.validate(confluentSink, props{"connection.requireAuth": "none"}), "require_auth")
	d.wantError(d.validate(confluentSink, props{"connection.readOnly": "true"}), "readOnly=true")
	d.sink(confluentSink, upserts(), props{
		"connection.requireAuth":      "!none",
		"connection.targetServerType": "preferPrimary",
	}).put(people("t").row(1, "a"))
}

func mysqlParameters(d *db) {
	d.exec("CREATE TABLE t (flag boolean, y year)", "INSERT INTO t VALUES (true, 2024)")
	mariaDB := strings.Replace(d.url, "jdbc:mysql", "jdbc:mariadb", 1)
	for url, want := range map[string]string{
		d.url + "&yearIsDateType=false":         "INT8:1 INT16:2024",
		d.url + "&transformedBitIsBoolean=true": "BOOLEAN:true",
		mariaDB + "&tinyInt1isBit=false":        "INT8:1",
		mariaDB + "&timezone=+02:00&transactionIsolation=READ-COMMITTED&connectionCollation=utf8_bin": "BOOLEAN:true",
	} {
		s := d.source(nil, props{"mode": "bulk", "connection.url": url})
		if got := describe(s.Next()); !strings.Contains(got, want) {
			d.Errorf("%s: got %s, want %s", url, got, want)
		}
		s.Stop()
	}

	failover := strings.Replace(d.url, d.addr, testbed.FreeAddr(d)+","+d.addr, 1)
	c, env := d.env(confluentSink, props{"connection.url": failover})
	_, err := c.Sink(d.Context(), env, nil)
	d.wantError(err, "failOverReadOnly=false")
	d.sink(confluentSink, upserts(), props{"connection.url": failover + "&failOverReadOnly=false"}).
		put(people("written").row(1, "a"))
}
