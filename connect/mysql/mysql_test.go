package mysql

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// testSettings uses the property names from before Debezium 2.0.
func testSettings(t testing.TB, extra map[string]string) *settings {
	config := map[string]string{
		"database.hostname":            "db",
		"database.user":                "u",
		"database.server.id":           "7",
		"database.server.name":         "p",
		"database.history.kafka.topic": "h",
	}
	maps.Copy(config, extra)
	s, problems := newSettings(connecttest.Env(t, properties(), config).Config)
	must(0, connect.Errors(problems))
	return s
}

func TestFormerNames(t *testing.T) {
	s := testSettings(t, map[string]string{
		"topic.naming.strategy": "io.debezium.schema.DefaultTopicNamingStrategy",
		"database.whitelist":    "a,mysql",
		"table.blacklist":       "a.x",
		"snapshot.mode":         "schema_only_recovery",
		"database.history.store.only.monitored.tables.ddl": "true",
	})
	if s.Prefix != "p" || s.mode != "recovery" || !s.onlyTables || s.cfg.String(historyPrefix+"kafka.topic") != "h" {
		t.Errorf("got the settings %+v", s)
	}
	for id, want := range map[cdc.TableID]bool{
		{Namespace: "a", Name: "t"}:        true,
		{Namespace: "a", Name: "x"}:        false,
		{Namespace: "b", Name: "t"}:        false,
		{Namespace: "mysql", Name: "user"}: false,
	} {
		if s.captures(id) != want {
			t.Errorf("captures(%s) is %t", id, !want)
		}
	}
}

func fieldOf(t *testing.T, definition string) *field {
	changes, failure := ddl.NewCatalog(0, "utf8mb4").Apply(ddl.Statement{SQL: "CREATE TABLE t (c " + definition + ")"})
	if failure != nil {
		t.Fatal(failure)
	}
	return testSettings(t, nil).types.newField(&changes[0].Table.Columns[0])
}

func TestStoredValues(t *testing.T) {
	for _, c := range []struct {
		definition       string
		code             byte
		meta, data, want string
	}{
		{"mediumint", mysql.MYSQL_TYPE_INT24, "", "000080", "int32 -8388608"},
		{"int unsigned", mysql.MYSQL_TYPE_LONG, "", "ffffffff", "int64 4294967295"},
		{"bigint unsigned", mysql.MYSQL_TYPE_LONGLONG, "", "ffffffffffffff7f", "int64 9223372036854775807"},
		{"boolean", mysql.MYSQL_TYPE_TINY, "", "05", "bool true"},
		{"decimal(14,4)", mysql.MYSQL_TYPE_NEWDECIMAL, "0e04", "7ef204c72dfb2d", "connect.Decimal -1234567890.1234"},
		{"real", mysql.MYSQL_TYPE_DOUBLE, "08", "9a9999999999b93f", "float64 0.1"},
		{"bit(9)", mysql.MYSQL_TYPE_BIT, "0101", "0103", "[]uint8 [3 1]"},
		{"binary(3)", mysql.MYSQL_TYPE_STRING, "fe03", "61", "[]uint8 [97 0 0]"},
		{"text CHARSET latin1", mysql.MYSQL_TYPE_BLOB, "02", "e980", "string é€"},
		{"set('x','it''s','z')", mysql.MYSQL_TYPE_STRING, "f801", "06", "string it's,z"},
		{"date", mysql.MYSQL_TYPE_DATE, "", "5dd00f", "int32 19782"},
		{"date", mysql.MYSQL_TYPE_DATE, "", "000000", "exactvalue.Value {<nil> 0000-00-00 false}"},
		{
			"date NOT NULL DEFAULT '2020-01-02'", mysql.MYSQL_TYPE_DATE, "", "000000",
			"exactvalue.Value {18263 0000-00-00 false}",
		},
		{"time(2)", mysql.MYSQL_TYPE_TIME2, "02", "7ffffece", "int64 -1500000"},
		{"timestamp(3)", mysql.MYSQL_TYPE_TIMESTAMP2, "03", "0000000104b0", "string 1970-01-01T00:00:01.120Z"},
		{"time", mysql.MYSQL_TYPE_TIME, "", "25d8ff", "int64 -3723000000"},
		{"datetime", mysql.MYSQL_TYPE_DATETIME, "", "45ece7335f120000", "int64 1577934245000"},
		{"timestamp", mysql.MYSQL_TYPE_TIMESTAMP, "", "3d000000", "string 1970-01-01T00:01:01Z"},
		{"json", mysql.MYSQL_TYPE_JSON, "04", "0001000c000b000100" + "05feff" + "61", `string {"a":-2}`},
	} {
		f := fieldOf(t, c.definition)
		s := readStorage(c.code, &buffer{data: must(hex.DecodeString(c.meta))})
		data := must(hex.DecodeString(c.data))
		value, err := f.stored(s, data)
		got := fmt.Sprintf("%T %[1]v", value)
		if got != c.want || err != nil || !s.holds(f) || !s.prefixed && s.size != len(data) {
			t.Errorf("%s, stored as %+v: got %s and the error %v, want %s", c.definition, s, got, err, c.want)
		}
	}
}

func TestInvalidJSON(t *testing.T) {
	// They are truncated, contain themselves, have a huge count, have an unknown type, and double at each level.
	doubling := "02" + strings.Repeat("02000000020a00020a00", 20) + "00000400"
	for _, data := range []string{doubling, "0c05", "0201000700020000", "03ffffffff08000000", "0e"} {
		if value, err := fieldOf(t, "json").document(must(hex.DecodeString(data))); err == nil {
			t.Errorf("%s: got %.80v", data, value)
		}
	}
}

// The expected values are Debezium's.
func TestDefaults(t *testing.T) {
	for definition, want := range map[string]string{
		"boolean DEFAULT true":                               "true",
		"int DEFAULT '7'":                                    "7",
		"decimal(5,2) DEFAULT 1.5":                           "1.50",
		"bit(9) DEFAULT b'100000011'":                        "[3 1]",
		"varchar(9) DEFAULT 'it''s'":                         "it''s",
		"date NOT NULL DEFAULT '0000-00-00'":                 "0",
		"time DEFAULT '01:02:03'":                            "3723000000",
		"datetime(3) DEFAULT '2020-01-02 03:04:05.6'":        "1577934245600",
		"datetime DEFAULT CURRENT_TIMESTAMP":                 "0",
		"timestamp(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3)": "1970-01-01T00:00:00Z",
		"timestamp NULL DEFAULT CURRENT_TIMESTAMP":           "<nil>",
		"int DEFAULT (1 + 2)":                                "<nil>",
	} {
		if got := fmt.Sprint(fieldOf(t, definition).schema.Default); got != want {
			t.Errorf("%s: got %s, want %s", definition, got, want)
		}
	}
}

func TestFloatIsNoDefinitionOfADouble(t *testing.T) {
	if (storage{code: mysql.MYSQL_TYPE_DOUBLE, size: 8}).holds(fieldOf(t, "float")) {
		t.Error("its values would be rounded")
	}
}

func TestNullableColumnHasNoStandInForNow(t *testing.T) {
	changes, _ := ddl.NewCatalog(0, "utf8mb4").Apply(ddl.Statement{
		SQL: "CREATE TABLE t (a datetime DEFAULT NOW(), b datetime NOT NULL DEFAULT NOW())",
	})
	fields := must(testSettings(t, nil).describeTable(changes[0].Table, nil)).Value.Fields
	if a, b := fields[0].Schema.Default, fields[1].Schema.Default; a != nil || b != int64(0) {
		t.Errorf("got the defaults %v and %v", a, b)
	}
}

// offsetOf parses the members of an offset, in which U stands for a server's UUID.
func offsetOf(members string) (o offset) {
	must(0,
		json.Unmarshal([]byte("{"+strings.ReplaceAll(members, "U", "e8932e07-00d7-11f2-ad5f-02fc00000001")+"}"), &o))
	return o
}

func TestOffset(t *testing.T) {
	const debezium = `{"ts_sec":1798253796,"file":"binlog.000002","pos":10017,` +
		`"gtids":"e8932e07-00d7-11f2-ad5f-02fc00000001:1-89","row":1,"server_id":1,"event":2}`
	if got := must(json.Marshal(offsetOf(strings.Trim(debezium, "{}")))); string(got) != debezium {
		t.Errorf("got %s, want %s", got, debezium)
	}
	for members, want := range map[string]bool{
		`"INITIAL"`: true, `true`: true, `"INITIAL","snapshot_completed":true`: false, `"BLOCKING"`: false,
		`false`: false,
	} {
		if offsetOf(`"file":"b.1","snapshot":`+members).snapshot != want {
			t.Errorf("snapshot %s: incomplete is %t", members, !want)
		}
	}
	for _, text := range []string{`{"pos":4}`, `{"file":"b.1","pos":-1}`, `{"file":"b.1","gtids":"x"}`} {
		if checkOffset(testSettings(t, nil).cfg, []byte(`{"server":"p"}`), []byte(text)) == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func TestHistoryUpToOffset(t *testing.T) {
	for _, c := range []struct {
		record, offset string
		want           bool
	}{
		{`"file":"b.999999","pos":9`, `"file":"b.1000000","pos":4`, true},
		{`"file":"b.1","pos":9`, `"file":"b.1","pos":9`, true},
		{`"file":"b.1","pos":9,"event":1`, `"file":"b.1","pos":9,"event":2`, false}, // the transaction is read again
		{`"file":"b.7","pos":9,"gtids":"U:1-4"`, `"file":"b.1","pos":4,"gtids":"U:1-5"`, true},
		{`"file":"b.1","pos":9,"gtids":"U:1-5"`, `"file":"b.1","pos":9,"gtids":"U:1-5"`, false}, // the server sends the statement again
		{`"file":"b.1","pos":9,"gtids":"U:1-5","snapshot":true`, `"file":"b.1","pos":9,"gtids":"U:1-5"`, true},
		{`"file":"b.1","pos":9,"gtids":"U:1-5","ottla_stale_gtids":true`, `"file":"b.2","pos":4,"gtids":"U:1-5"`, true},
		{`"file":"b.1","pos":4,"gtids":"U:1-6"`, `"file":"b.2","pos":9,"gtids":"U:1-5"`, false},
	} {
		if o := offsetOf(c.offset); o.includes(offsetOf(c.record), o.gtids != "") != c.want {
			t.Errorf("the offset %s includes %s: got %t", c.offset, c.record, !c.want)
		}
	}
}
