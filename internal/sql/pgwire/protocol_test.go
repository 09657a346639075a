package pgwire_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/test/testbed"
)

type (
	messages = []pgproto3.FrontendMessage

	// exchange is messages of a client and all responses to them.
	exchange struct {
		send messages
		want string
	}
)

// rawMessage is sent as it is.
type rawMessage string

func (rawMessage) Frontend()                           {}
func (rawMessage) Decode([]byte) error                 { return nil }
func (m rawMessage) Encode(dst []byte) ([]byte, error) { return append(dst, m...), nil }

func simple(text, want string) exchange {
	return exchange{messages{&pgproto3.Query{String: text}}, want}
}

func parse(name, text string, oids ...uint32) *pgproto3.Parse {
	return &pgproto3.Parse{Name: name, Query: text, ParameterOIDs: oids}
}

func bind(portal, statement string, params ...string) *pgproto3.Bind {
	b := &pgproto3.Bind{DestinationPortal: portal, PreparedStatement: statement}
	for _, p := range params {
		b.Parameters = append(b.Parameters, []byte(p))
	}
	return b
}

func execute(portal string, rows uint32) *pgproto3.Execute {
	return &pgproto3.Execute{Portal: portal, MaxRows: rows}
}

const threeRows = "SELECT n FROM (VALUES (1), (2), (3)) t (n) ORDER BY n"

// conversations have the responses of PostgreSQL 15, as TestSmokeConversationsWithPostgres checks.
func conversations() map[string][]exchange {
	sync := &pgproto3.Sync{}
	flush := &pgproto3.Flush{}
	run := execute("", 0)
	describeStatement := &pgproto3.Describe{ObjectType: 'S'}
	describePortal := &pgproto3.Describe{ObjectType: 'P'}
	begin := simple("BEGIN", "BEGIN ready:T")
	return map[string][]exchange{
		"empty queries": {
			simple("", "EmptyQueryResponse ready:I"),
			simple("-- ping\n;", "EmptyQueryResponse ready:I"),
			{
				messages{parse("", ""), describeStatement, bind("", ""), describePortal, run, sync},
				"ParseComplete params[] NoData BindComplete NoData EmptyQueryResponse ready:I",
			},
		},
		"several statements": {
			simple("SELECT 1 AS a; SELECT 'x' AS b", "<a:23> (1) SELECT_1 <b:25> (x) SELECT_1 ready:I"),
			simple("SELECT 1 AS a; SHOW nothing; SELECT 2", "<a:23> (1) SELECT_1 ERROR:42704 ready:I"),
			simple("SELECT 1; SELEC", "ERROR:42601 ready:I"),
			{messages{parse("", "SELECT 1; SELECT 2"), sync}, "ERROR:42601 ready:I"},
		},
		"Sync without a query (QuestDB 3204)": {{messages{sync, sync}, "ready:I ready:I"}},
		"an error arrives before Sync (Materialize 29250)": {
			{messages{parse("", "SELEC"), flush}, "ERROR:42601"},
			{messages{bind("", ""), run, &pgproto3.Query{String: "SELECT 1"}, sync}, "ready:I"},
		},
		"a pipeline recovers at each Sync": {{
			messages{bind("", "missing"), run, sync, parse("", "SELECT 2"), bind("", ""), run, sync},
			"ERROR:26000 ready:I ParseComplete BindComplete (2) SELECT_1 ready:I",
		}},
		"Flush sends no ReadyForQuery (CrateDB 13904)": {
			{
				messages{parse("", threeRows), bind("", ""), execute("", 2), flush},
				"ParseComplete BindComplete (1) (2) PortalSuspended",
			},
			{messages{execute("", 2), flush}, "(3) SELECT_1"},
			{messages{execute("", 2), sync}, "SELECT_0 ready:I"},
		},
		"Sync closes a suspended portal (RisingWave 20367)": {
			{
				messages{parse("", threeRows), bind("", ""), execute("", 3), sync},
				"ParseComplete BindComplete (1) (2) (3) PortalSuspended ready:I",
			},
			{messages{run, sync}, "ERROR:34000 ready:I"},
		},
		"a query between two fetches (CrateDB 12040)": {
			begin,
			{
				messages{parse("", threeRows), bind("p", ""), execute("p", 1), sync},
				"ParseComplete BindComplete (1) PortalSuspended ready:T",
			},
			{
				messages{parse("", "SELECT 9"), bind("", ""), run, sync},
				"ParseComplete BindComplete (9) SELECT_1 ready:T",
			},
			simple("FETCH p", "<n:23> (2) FETCH_1 ready:T"),
			{messages{execute("p", 0), sync}, "(3) SELECT_1 ready:T"},
		},
		"NUL in a parameter (RisingWave 10827)": {{
			messages{parse("", "SELECT $1::int"), bind("", "", "1\x00"), run, sync},
			"ParseComplete ERROR:22021 ready:I",
		}},
		"DEALLOCATE of a Parse (CrateDB 6785)": {
			{messages{parse("s", "SELECT 1"), parse("s", "SELECT 2"), sync}, "ParseComplete ERROR:42P05 ready:I"},
			simple("DEALLOCATE s", "DEALLOCATE ready:I"),
			simple("DEALLOCATE s", "ERROR:26000 ready:I"),
			{messages{&pgproto3.Close{ObjectType: 'S', Name: "s"}, sync}, "CloseComplete ready:I"},
		},
		"parameters": {
			{
				messages{parse("", "SELECT $1::int AS a, $2 AS b", 0, 20, 25), describeStatement, sync},
				"ParseComplete params[23_20_25] <a:23,b:20> ready:I",
			},
			{messages{bind("", "", "1", "2", ""), run, sync}, "BindComplete (1,2) SELECT_1 ready:I"},
			{messages{bind("", "", "1"), sync}, "ERROR:08P01 ready:I"},
			{messages{bind("", "", "1; --", "2", ""), sync}, "ERROR:22P02 ready:I"},
			{
				messages{parse("", "SELECT $1::text AS a"), bind("", "", ""), run, sync},
				"ParseComplete BindComplete () SELECT_1 ready:I",
			},
		},
		"a format for each column": {{
			messages{parse("", "SELECT 1, 2, NULL"), &pgproto3.Bind{ResultFormatCodes: []int16{1, 0, 1}}, run, sync},
			`ParseComplete BindComplete (\x00\x00\x00\x01,2,NULL) SELECT_1 ready:I`,
		}},
		"malformed bodies": {
			{messages{rawMessage("P\x00\x00\x00\x06a\x00"), sync}, "ERROR:08P01 ready:I"},
			{messages{rawMessage("Q\x00\x00\x00\x05a")}, "ERROR:08P01 ready:I"},
			{messages{&pgproto3.Describe{ObjectType: 'x'}, sync}, "ERROR:08P01 ready:I"},
			{messages{&pgproto3.CopyDone{}, sync}, "ready:I"},
			{messages{rawMessage("?\x00\x00\x00\x04")}, "FATAL:08P01 closed"},
		},
		"failed transactions": {
			simple("COMMIT", "WARNING:25P01 COMMIT ready:I"),
			simple("SAVEPOINT a", "ERROR:25P01 ready:I"),
			begin,
			simple("BEGIN; SAVEPOINT a; SELEC", "ERROR:42601 ready:E"),
			simple("SELECT 1", "ERROR:25P02 ready:E"),
			simple("COMMIT", "ROLLBACK ready:I"),
			simple("BEGIN; SAVEPOINT a; RELEASE b", "BEGIN SAVEPOINT ERROR:3B001 ready:E"),
			simple("ROLLBACK TO a; RELEASE a; COMMIT AND CHAIN", "ROLLBACK RELEASE COMMIT ready:T"),
		},
		"settings follow transactions": {
			simple("SET application_name = 'a'", "SET application_name=a ready:I"),
			simple("BEGIN; SET application_name TO b", "BEGIN SET application_name=b ready:T"),
			simple("ROLLBACK", "ROLLBACK application_name=a ready:I"),
			simple("BEGIN READ ONLY; SET LOCAL my.x = 1; SHOW my.x", "BEGIN SET <my.x:25> (1) SHOW ready:T"),
			simple("CREATE TABLE t (x int)", "ERROR:25006 ready:E"),
			simple("END; SHOW transaction_read_only", "ROLLBACK <transaction_read_only:25> (off) SHOW ready:I"),
			simple("SHOW TRANSACTION ISOLATION LEVEL", "<transaction_isolation:25> (read_committed) SHOW ready:I"),
			simple("SET server_version = 1", "ERROR:55P02 ready:I"),
			simple("DISCARD ALL", "DISCARD_ALL application_name= ready:I"),
		},
		"intervals in the style that Rails sets": {
			simple("SET intervalstyle = iso_8601", "SET IntervalStyle=iso_8601 ready:I"),
			simple(
				"SELECT '14 mons -3 days -01:02:03.5'::interval AS a, ARRAY['0s'::interval] AS b",
				"<a:1186,b:1187> (P1Y2M-3DT-1H-2M-3.5S,{PT0S}) SELECT_1 ready:I",
			),
		},
		"idle in a transaction": {
			simple("SET idle_in_transaction_session_timeout = 20; BEGIN", "SET BEGIN ready:T FATAL:25P03 closed"),
		},
		"pool resets": {simple(
			"SET SESSION AUTHORIZATION DEFAULT; RESET ALL; CLOSE ALL; UNLISTEN *; DISCARD SEQUENCES; DISCARD TEMP",
			"SET RESET CLOSE_CURSOR_ALL UNLISTEN DISCARD_SEQUENCES DISCARD_TEMP ready:I",
		)},
		"cursors": {
			simple("DECLARE c CURSOR FOR "+threeRows, "ERROR:25P01 ready:I"),
			simple("DECLARE h NO SCROLL CURSOR WITH HOLD FOR "+threeRows, "DECLARE_CURSOR ready:I"),
			simple("BEGIN; DECLARE c CURSOR FOR "+threeRows, "BEGIN DECLARE_CURSOR ready:T"),
			{messages{&pgproto3.Describe{ObjectType: 'P', Name: "c"}, sync}, "<n:23> ready:T"},
			simple("MOVE 1 IN c; FETCH FORWARD 5 FROM c; FETCH c",
				"MOVE_1 <n:23> (2) (3) FETCH_2 <n:23> FETCH_0 ready:T"),
			simple("COMMIT; FETCH c", "COMMIT ERROR:34000 ready:I"),
			{
				messages{parse("", "FETCH ALL h"), bind("", ""), describePortal, execute("", 2), run, sync},
				"ParseComplete BindComplete <n:23> (1) (2) PortalSuspended (3) FETCH_1 ready:I",
			},
		},
		"PREPARE": {
			simple("PREPARE p (int, text) AS SELECT $1 AS a, $2 AS b", "PREPARE ready:I"),
			simple("EXECUTE p ('1', 'x' || 'y')", "<a:23,b:25> (1,xy) SELECT_1 ready:I"),
			simple("EXECUTE p (1)", "ERROR:42601 ready:I"),
		},
		"COPY": {
			simple(`COPY (SELECT E'a\tb\\', NULL::text) TO STDOUT`,
				`CopyOutResponse "a\\tb\\\\\t\\N\n" CopyDone COPY_1 ready:I`),
			simple(
				`COPY (SELECT 'a,"' AS x, '' AS y, NULL::int AS z) TO STDOUT (FORMAT csv, HEADER)`,
				`CopyOutResponse "x,y,z\n" "\"a,\"\"\",\"\",\n" CopyDone COPY_1 ready:I`,
			),
		},
	}
}

func runConversations(t *testing.T, url string) {
	for name, conversation := range conversations() {
		t.Run(name, func(t *testing.T) {
			c := logIn(t, url)
			for _, e := range conversation {
				c.send(e.send...)
				c.expect(e.want)
			}
		})
	}
}

func TestConversations(t *testing.T) {
	runConversations(t, urlOf(newFixture(t, pgwire.Config{}).server))
}

func TestSmokeConversationsWithPostgres(t *testing.T) {
	pg := testbed.StartPostgres(t, "timezone=UTC")
	url := pg.URL("postgres")
	runConversations(t, url)
	for _, zone := range []string{"UTC", "America/St_Johns"} {
		t.Run("values in "+zone, func(t *testing.T) { compareValues(t, url, zone) })
	}
	t.Run("zones", func(t *testing.T) { compareZones(t, url) })
}

// compareZones checks the ways to name a zone, and the text of parameters, which has no offset.
func compareZones(t *testing.T, url string) {
	servers := []string{url, urlOf(newFixture(t, pgwire.Config{}).server)}
	for _, zone := range []string{
		"'asia/tokyo'", "-8", "'5.5'", "'+02:00'", "'GMT-03:30'", "'UTC+2'", "'CET'", "'PST8PDT'", "'<+05>-05'",
		"INTERVAL '-03:30' HOUR TO MINUTE",
	} {
		var answers []string
		for _, server := range servers {
			conn := connect(t, server).PgConn()
			must(conn.Exec(t.Context(), "SET TIME ZONE "+zone).ReadAll())
			const query = "SELECT $1::timestamptz, extract(epoch FROM $1::timestamptz), to_char($1::timestamptz, 'TZ OF')"
			result := conn.ExecParams(t.Context(), query, [][]byte{[]byte("2026-07-01 12:00")}, nil, nil, nil).Read()
			answers = append(answers, fmt.Sprintf("%s %q %v", conn.ParameterStatus("TimeZone"), result.Rows,
				result.Err))
			conn.Close(t.Context())
		}
		if answers[0] != answers[1] {
			t.Errorf("%s: got %s, want %s", zone, answers[1], answers[0])
		}
	}
}

// compareValues checks both formats of each type, in results and in parameters, against PostgreSQL's bytes.
func compareValues(t *testing.T, url, zone string) {
	theirs := connect(t, url).PgConn()
	ours := connect(t, urlOf(newFixture(t, pgwire.Config{}).server)).PgConn()
	must(theirs.Exec(t.Context(), "SET TIME ZONE '"+zone+"'").ReadAll())
	must(ours.Exec(t.Context(), "SET TIME ZONE '"+zone+"'").ReadAll())
	for _, expr := range []string{
		"true", "'-32768'::smallint", "2147483647", "-9223372036854775807", "1.5::real", "1e-7::float8", "0.1::float8",
		"0::numeric", "0.00", "-12345.67890", "0.00001", "100000000::numeric", "123456789012345678901234567890.5",
		"12.5::numeric(6,2)", "'Käse'::text", "'a'::char(3)", "'a'::varchar(5)", `'\x00ff'::bytea`,
		"'1999-12-31'::date", "'23:59:59.5'::time", "'1969-07-20 20:17:40.000001'::timestamp",
		"'2026-11-01 12:00:00+02'::timestamptz", "'1 year 2 mons -3 days 01:00:00.5'::interval",
		"'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid", `'{"bb":[1,"x",null],"c":{}}'::jsonb`, `'"x"'::jsonb`,
		`'{"a":1}'::json`, "ARRAY[1,NULL]", "'{}'::int[]", "'{{1,2},{3,4}}'::bigint[]", "ARRAY[1.50,2]",
		`ARRAY['a b','','null','"\']`, "ARRAY['2026-01-01 01:02:03'::timestamp]", "ARRAY[true,false]",
		"'2026-07-01 12:00'::timestamptz", "'{2026-01-01 12:00,1880-01-01}'::timestamptz[]",
	} {
		for format := range int16(2) {
			formats := []int16{format}
			want := theirs.ExecParams(t.Context(), "SELECT "+expr, nil, nil, nil, formats).Read()
			if want.Err != nil {
				t.Fatal(expr, want.Err)
			}
			field := want.FieldDescriptions[0]
			got := ours.ExecParams(t.Context(), "SELECT "+expr, nil, nil, nil, formats).Read()
			if got.Err != nil || fmt.Sprint(got.Rows) != fmt.Sprint(want.Rows) {
				t.Errorf("%s in format %d: got %q (%v), want %q", expr, format, got.Rows, got.Err, want.Rows)
			} else if f := got.FieldDescriptions[0]; f.DataTypeOID != field.DataTypeOID ||
				f.DataTypeSize != field.DataTypeSize {
				t.Errorf("%s: got %+v, want %+v", expr, f, field)
			}
			oids := []uint32{field.DataTypeOID}
			got = ours.ExecParams(t.Context(), "SELECT $1", want.Rows[0], oids, formats, formats).Read()
			if got.Err != nil || fmt.Sprint(got.Rows) != fmt.Sprint(want.Rows) {
				t.Errorf("parameter %s in format %d: got %q (%v), want %q", expr, format, got.Rows, got.Err, want.Rows)
			}
		}
	}
}
