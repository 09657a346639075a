package pipeline_test

// The columns of the round trips in roundtrip_test.go. The existing columns include the types that Django, Rails and
// Prisma choose for one model in the other database.

const (
	tripUUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	tripHex  = "a0eebc999c0b4ef8bb6d6bb9bd380a11"
)

func mysqlToAny() []tripColumn {
	return []tripColumn{
		{from: "tinyint", values: "-128 | 127"},
		{from: "tinyint(1)", values: "0 | 1 | 2"},
		{from: "tinyint unsigned", values: "255"},
		{from: "smallint", values: "-32768 | 32767"},
		{from: "smallint unsigned", values: "65535"},
		{from: "mediumint", values: "-8388608"},
		{from: "mediumint unsigned", values: "16777215"},
		{from: "int", values: "-2147483648"},
		{from: "int unsigned", values: "4294967295"},
		{from: "int(5) zerofill", values: "42"},
		{from: "bigint", values: "-9223372036854775808 | 9223372036854775807"},
		{from: "bigint unsigned", values: "0 | 18446744073709551615"},
		{from: "decimal(65,30)", values: "1e-30 | -12345678901234567890123456789012345.5"},
		{from: "decimal(5,0)", values: "-99999"},
		{from: "float", values: "0.1 | -3.4e38 | 1e-30"},
		{from: "double", values: "0.1 | 1.7976931348623157e308 | 5e-324"},
		{from: "char(39)", values: "'192.0.2.1' | '' | ' é'"},
		{from: "char(2)", values: "'de'"},
		{from: "varchar(20)", values: `'a  ' | '' | '\\x41\t\n''"' | '😀' | '\\N'`},
		{from: "varchar(9) CHARACTER SET latin1", values: "'é€'"},
		{from: "text", values: "'NULL' | repeat('é', 9000)"},
		{from: "longtext", values: `'{"b":1,  "a":2}'`},
		{from: "binary(4)", values: "0x01 | 0x00ff0000"},
		{from: "varbinary(9)", values: "'' | 0x005c00"},
		{from: "blob", values: "0xff00"},
		{from: "enum('a','b,c','it''s','1')", values: "'b,c' | 'it''s' | '1'"},
		{from: "set('a','b','c')", values: "'c,a' | ''"},
		{from: "year", values: "1901 | 2155"},
		{from: "date", values: "'0001-01-01' | '1582-10-10' | '9999-12-31'"},
		{from: "time(6)", values: "'00:00:00' | '23:59:59.999999' | '24:00:00'"},
		{from: "datetime", values: "'1000-01-01 00:00:00' | '2024-03-31 02:30:00'"},
		{from: "datetime(6)", values: "'1969-12-31 23:59:59.999999' | '9999-12-31 23:59:59.999999'"},
		{from: "json", values: `'{"a": [1, null, "é"]}' | 'null'`},
		{from: "bit(1)", to: "smallint", values: "0 | 1", want: "0 | 1"},
		{from: "bit(16)", to: "int", values: "258 | 49", want: "258 | 49"},
		{from: "float", to: "double precision", values: "0.1"},
		{from: "int", to: "decimal(9,2)", values: "7"},
		{from: "decimal(9,2)", to: "decimal(20,6)", values: "1.5 | -0.01"},
		{from: "decimal(9,2)", to: "bigint", values: "100"},
		{from: "bigint unsigned", to: "bigint", values: "9223372036854775807"},
		{from: "bigint", to: "text", values: "-5"},
		{from: "year", to: "smallint", values: "2024"},
		{from: "enum('a','b')", to: "varchar(9)", values: "'b'"},
		{from: "varbinary(9)", to: "text", values: `'é\\'`, want: `é\`},
		{from: "datetime(6)", to: "date", values: "'2024-02-29'", want: "2024-02-29"},
		{from: "int", to: "date", values: "20240229", want: "2024-02-29"},
		{from: "int", to: "date", unit: "days", values: "19782 | -1", want: "2024-02-29 | 1969-12-31"},
		{from: "int", to: "time", unit: "seconds", values: "3723", want: "01:02:03"},
		{from: "datetime(6)", to: "bigint", unit: "seconds", values: "'2024-02-29 01:02:03'", want: "1709168523"},
	}
}

func mariaDBToAny() []tripColumn {
	return []tripColumn{
		{from: "uuid", values: "'" + tripUUID + "'"},
		{from: "inet6", values: "'::1' | '::ffff:192.0.2.1'"},
		{from: "char(32)", to: "uuid", values: "'" + tripHex + "'", want: tripUUID},
		{from: "binary(16)", to: "uuid", values: "0x" + tripHex, want: tripUUID},
		{from: "uuid", to: "char(32)", values: "'" + tripUUID + "'", want: tripHex},
	}
}

func mysqlToPostgres() []tripColumn {
	return []tripColumn{
		{from: "bit(1)", values: "0 | 1", want: "0 | 1"},
		{from: "bit(10)", values: "259 | 0", want: "0100000011 | 0000000000"},
		{from: "point", values: "point(1.5, -2)", want: "(1.5,-2)"},
		{from: "timestamp(6)", values: "from_unixtime(1709168523.5)", want: "2024-02-29 01:02:03.5"},
		{from: "tinyint(1)", to: "boolean", values: "0 | 1"},
		{from: "bit(1)", to: "boolean", values: "0 | 1", want: "0 | 1"},
		{from: "int", to: "bit(4)", values: "10 | 1", want: "1010 | 0001"},
		{from: "bit(16)", to: "bytea", values: "258 | 1"},
		{from: "char(32)", to: "uuid", values: "'" + tripHex + "'", want: tripUUID},
		{from: "varchar(36)", to: "uuid", values: "upper('" + tripUUID + "')", want: tripUUID},
		{from: "char(39)", to: "inet", values: "'192.0.2.1' | '2001:db8::1'"},
		{from: "datetime(6)", to: "timestamptz", values: "'2024-03-31 02:30:00.000001' | '0001-01-01'"},
		{from: "datetime(3)", to: "timestamp(3)", values: "'2024-03-31 02:30:00.001'"},
		{from: "date", to: "timestamptz", values: "'2024-02-29'", want: "2024-02-29 00:00:00"},
		{
			from: "longtext", to: "jsonb",
			values: `'{"b":1.50,  "a":"\\u00e9"}' | '1e2'`,
			want:   `{"a": "é", "b": 1.50} | 100`,
		},
		{from: "json", to: "jsonb", values: "'[12345678901234567890, {}]'"},
		{from: "blob", to: "jsonb", values: `'{"a": 1}'`, want: `{"a": 1}`},
		{from: "text", to: "bytea", values: `'\\x41' | 'é'`, want: "0x5c783431 | 0xc3a9"},
		{from: "enum('sad','ok')", to: "mood", values: "'ok'"},
		{from: "time(6)", to: "interval", values: "'838:59:59' | '-00:00:01.5'", want: "838:59:59 | -00:00:01.5"},
		{
			from: "varchar(30)", to: "interval",
			values: "'P1Y2M3DT4H5M6.5S' | '3 days'",
			want:   "1 year 2 mons 3 days 04:05:06.5 | 3 days",
		},
		{from: "bigint", to: "interval", values: "0", want: "00:00:00"},
		{
			from: "bigint", to: "interval", unit: "microseconds",
			values: "259200000000 | -1 | 9223372036854775807",
			want:   "3 days | -00:00:00.000001 | 106751991 days 04:00:54.775807",
		},
		{
			from: "decimal(9,3)", to: "interval", unit: "seconds",
			values: "1.5 | -90000",
			want:   "00:00:01.5 | -1 days -01:00:00",
		},
		{
			from: "bigint", to: "timestamptz", unit: "milliseconds",
			values: "1709168523004 | -1",
			want:   "2024-02-29 01:02:03.004 | 1969-12-31 23:59:59.999",
		},
		{from: "decimal(9,2)", to: "money", values: "-1234.5", want: "-$1,234.50"},
	}
}

func mysqlToMySQL() []tripColumn {
	return []tripColumn{
		{from: "bit(1)", values: "0 | 1", want: "0 | 1"},
		{from: "bit(10)", values: "259 | 0"},
		{from: "bit(64)", values: "18446744073709551615"},
		{from: "point", values: "point(1.5, -2)"},
		{from: "geometry", values: "ST_GeomFromText('LINESTRING(0 0, 1 1)')"},
		{from: "time(6)", values: "'838:59:59' | '-00:00:01.5'"},
		{from: "timestamp(6)", to: "timestamp(6)", values: "'2024-02-29 01:02:03.5'"},
		{from: "bit(16)", to: "varbinary(2)", values: "258 | 1"},
		{from: "int", to: "enum('1','0')", values: "0 | 1"},
		{from: "int", to: "year", values: "2024 | 0"},
		{from: "int", to: "bit(16)", values: "258", want: "0x0102"},
		{from: "set('a','b')", to: "set('b','a')", values: "'a,b'", want: "b,a"},
	}
}

func postgresToAny() []tripColumn {
	return []tripColumn{
		{from: "boolean", values: "true | false"},
		{from: "smallint", values: "-32768"},
		{from: "int", values: "2147483647"},
		{from: "bigint", values: "-9223372036854775808"},
		{from: "oid", values: "4294967295"},
		{from: "real", values: "0.1 | -3.4e38"},
		{from: "float8", values: "0.1 | 1.7976931348623157e308 | 5e-324"},
		{from: "numeric", values: "0 | 1e-30 | -12345678901234567890.5"},
		{from: "numeric(12,3)", values: "-12.345"},
		{from: "char(3)", values: "'abc'"},
		{from: "varchar(20)", values: `'a  ' | '' | E'\\x41\t\n''"' | '😀'`},
		{from: "text", values: "'NULL' | repeat('é', 9000)"},
		{from: "bytea", values: `'' | '\x005cff'`},
		{from: "uuid", values: "'" + tripUUID + "'"},
		{from: "json", values: `'{"a": [1, null, "é"]}' | 'null'`},
		{from: "jsonb", values: `'{"b": 1.5, "a": "\\"}' | '"x"'`},
		{from: "xml", values: "'<a>b</a>'"},
		{from: "mood", values: "'ok'"},
		{from: "inet", values: "'10.0.0.1/8' | '::1'"},
		{from: "macaddr", values: "'08:00:2b:01:02:03'"},
		{from: "int4range", values: "'[1,5)' | 'empty'"},
		{from: "date", values: "'0001-01-01' | '1582-10-10' | '9999-12-31'"},
		{from: "time", values: "'00:00' | '23:59:59.999999' | '24:00'"},
		{from: "timestamp", values: "'1969-12-31 23:59:59.999999' | '9999-12-31 23:59:59.999999'"},
		{from: "timestamp(3)", values: "'1969-12-31 23:59:59.999'"},
		{from: "timestamptz", values: "'2024-03-31 02:30:00.5+02'"},
		{from: "boolean", to: "smallint", values: "true | false"},
		{from: "real", to: "double precision", values: "0.1"},
		{from: "float8", to: "bigint", values: "3"},
		{from: "numeric", to: "decimal(9,2)", values: "1.5"},
		{from: "bit(16)", to: "int", values: "B'0000000100000010'", want: "258"},
		{from: "bit(4)", to: "varchar(9)", values: "B'0010'"},
		{from: "bytea", to: "text", values: "'abc'", want: "abc"},
		{from: "uuid", to: "char(32)", values: "'" + tripUUID + "'", want: tripHex},
		{from: "uuid", to: "char(36)", values: "'" + tripUUID + "'"},
		{from: "inet", to: "varchar(39)", values: "'192.0.2.1'"},
		{
			from: "interval", to: "bigint", unit: "microseconds",
			values: "'3 days' | '-1 microsecond'",
			want:   "259200000000 | -1",
		},
		{from: "interval", to: "time", values: "'01:02:03'"},
		{
			from: "timestamptz", to: "bigint", unit: "milliseconds",
			values: "'2024-02-29 01:02:03.004+00'",
			want:   "1709168523004",
		},
	}
}

func postgresToPostgres() []tripColumn {
	return []tripColumn{
		{from: "float8", values: "'NaN' | '-Infinity'"},
		{from: "money", to: "money", values: "12.34"},
		{from: "char(3)", values: "'a' | ''"},
		{from: "bpchar", values: "'a '"},
		{from: `"char"`, values: "'a' | ''"},
		{from: "bit(1)", values: "B'1'"},
		{from: "bit(10)", values: "B'0100000011'"},
		{from: "varbit", values: "B'101' | B'0010' | B''"},
		{from: "date", values: "'0044-03-15 BC' | 'infinity' | '12000-01-01'"},
		{from: "timestamp", values: "'0044-03-15 01:02:03 BC' | '-infinity'"},
		{from: "timestamptz", values: "'12000-01-02 03:04:05+00' | 'infinity'"},
		{from: "timetz", values: "'10:00:00.5+00' | '01:00+02'"},
		{from: "interval", values: "'1 year -2 mons 3 days -04:05:06.000007' | '100:00:00' | '0'"},
		{from: "tsvector", values: "'a:1 b:2'"},
		{from: "tstzrange", values: "'[2024-01-01 00:00+00,)'"},
		{from: "hstore", values: `'a=>"b\"", c=>NULL' | ''`},
		{from: "point", values: "'(1.5,2)'"},
		{from: "circle", values: "'<(1,2),3>'"},
		{from: "line", values: "'{1,2,3}'"},
		{from: "lseg", values: "'[(1,2),(3,4)]'"},
		{from: "box", values: "'(3,4),(1,2)'"},
		{from: "path", values: "'[(1,2),(3,4),(5,0)]' | '((1,2),(3,4))'"},
		{from: "polygon", values: "'((0,0),(1,1),(2,0))'"},
		{from: "int[]", values: "'{1,NULL}' | '{}'"},
		{from: "boolean[]", values: "'{t,f}'"},
		{from: "real[]", values: "'{0.1,NaN}'"},
		{from: "numeric[]", values: "'{1.50,-3}'"},
		{from: "text[]", values: `'{"a,b","NULL",NULL,"\\",""}'`},
		{from: "char(2)[]", values: "'{a}'"},
		{from: "bytea[]", values: `ARRAY['\x00ff'::bytea]`},
		{from: "uuid[]", values: "'{" + tripUUID + "}'"},
		{from: "inet[]", values: "'{10.0.0.1}'"},
		{from: "jsonb[]", values: `ARRAY['{"a": 1}'::jsonb]`},
		{from: "date[]", values: "'{2024-02-29}'"},
		{from: "time[]", values: "'{01:02:03.5}'"},
		{from: "timestamp[]", values: "'{2024-02-29 01:02:03.5}'"},
		{from: "timestamptz[]", values: "'{2024-02-29 01:02:03.5+02}'"},
		{from: "interval[]", to: "interval[]", values: "'{3 days}'"},
		{from: "mood[]", to: "mood[]", values: "'{ok,sad}'"},
		{from: "timestamp", to: "timestamptz", values: "'2024-03-31 02:30:00'"},
		{from: "timestamptz", to: "timestamp", values: "'2024-03-31 02:30:00+02'"},
		{from: "json", to: "jsonb", values: `'{"b":1, "a":2}'`, want: `{"a": 2, "b": 1}`},
		{from: "date[]", to: "jsonb", values: "'{2024-02-29}'", want: `["2024-02-29"]`},
	}
}

func postgresToMySQL() []tripColumn {
	return []tripColumn{
		{from: "char(3)", values: "'a'", want: "a"}, // as it was written
		{from: "money", values: "12.34", want: "12.34"},
		{from: "bit(10)", values: "B'0100000011'", want: "0x0103"},
		{from: "varbit", values: "B'101' | B'0010'"},
		{from: "interval", values: "'1 mon 3 days 04:05:06.5'", want: "P0Y1M3DT4H5M6.5S"},
		{from: "timetz", values: "'10:00:00.5+02'", want: "08:00:00.5"},
		{from: "point", values: "'(0,0)'", want: "0x00000000010100000000000000000000000000000000000000"},
		{from: "int[]", values: "'{1}' | '{NULL}' | '{}'", want: "[1] | [null] | []"},
		{from: "text[]", values: `'{"a\"b"}'`, want: `["a\"b"]`},
		{from: "numeric[]", values: "'{1.5}'", want: "[1.5]"},
		{from: "date[]", values: "'{2024-02-29}'", want: `["2024-02-29"]`},
		{from: "timestamp[]", values: "'{2024-02-29 01:02:03.5}'", want: `["2024-02-29 01:02:03.5"]`},
		{from: "boolean", to: "tinyint(1)", values: "true | false"},
		{from: "boolean", to: "bit(1)", values: "true | false", want: "0x01 | 0x00"},
		{from: "uuid", to: "binary(16)", values: "'" + tripUUID + "'", want: "0x" + tripHex},
		{from: "inet", to: "char(39)", values: "'192.0.2.1'"},
		{from: "timestamptz", to: "datetime(6)", values: "'2024-03-31 02:30:00.000001+02'"},
		{from: "jsonb", to: "longtext", values: `'{"a": 1}'`},
		{from: "mood", to: "enum('ok','sad')", values: "'ok'"},
		{from: "bigint", to: "int unsigned", values: "4294967295"},
		{from: "interval", to: "time(6)", values: "'-1 day -01:00:00.5'", want: "-25:00:00.5"},
	}
}

func mysqlToSQLite() []tripColumn {
	return []tripColumn{
		{from: "decimal(15,2)", values: "1234567890.12", want: "1.23456789012e+09"},
		{from: "bit(10)", values: "259", want: "0100000011"},
		{from: "time(6)", values: "'838:59:59' | '-00:00:01.5'"},
	}
}

func postgresToSQLite() []tripColumn {
	return []tripColumn{
		{from: "char(3)", values: "'a'"},
		{from: "bit(10)", values: "B'0100000011'"},
		{from: "varbit", values: "B'0010'"},
		{from: "interval", values: "'1 mon 3 days 04:05:06.5'", want: "P0Y1M3DT4H5M6.5S"},
		{from: "date[]", values: "'{2024-02-29}'", want: `["2024-02-29"]`},
	}
}

func mysqlToPostgresHeld() []heldColumn {
	return []heldColumn{
		{"bigint", "259200000000", "interval", "ottla.time.unit.held0.c0=microseconds"},
		{"varchar(20)", "'259200000000'", "interval", "ottla.time.unit.held1.c0="},
		{"int", "101112", "time", "ottla.time.unit.held2.c0="},
		{"int", "1700001012", "date", "ottla.time.unit.held3.c0="},
		{"bigint", "1709168523", "timestamptz", "ottla.time.unit.held4.c0="},
		{"int", "10", "bit(2)", "bit(2)"},
		{"time", "'100:00:00'", "time", "TYPE interval"},
		{"time", "'-01:00:00'", "time", "TYPE interval"},
		{"tinyint(1)", "2", "boolean", "boolean"},
		{"blob", "0xff", "text", "UTF-8"},
		{"decimal(9,3)", "1.005", "numeric(9,2)", "rounds"},
	}
}

func mysqlToMySQLHeld() []heldColumn {
	return []heldColumn{
		{"int", "101112", "time", "ottla.time.unit.held0.c0="},
		{"int", "101112", "datetime", "ottla.time.unit.held1.c0="},
		{"time", "'10:11:12'", "date", "give the column"},
		{"int", "5", "year", "give the column"},
		{"int", "1", "enum('a','b')", "give the column"},
		{"varchar(9)", "'A'", "enum('a','b')", "give the column"},
		{"varchar(9)", "'1'", "bit(8)", "give the column"},
	}
}

func postgresToPostgresHeld() []heldColumn {
	return []heldColumn{
		{"float8", "1.5", "interval", "ottla.time.unit.held0.c0="},
		{"int[]", "'{1}'", "interval[]", "ottla.time.unit.held1.c0="},
		{"text", "repeat('a', 64)", "name", "give the column"},
		{"float8", "0.123456789", "real", "rounds"},
	}
}

func postgresToMySQLHeld() []heldColumn {
	return []heldColumn{
		{"interval", "'3 days'", "bigint", "ottla.time.unit.held0.c0=microseconds"},
		{"interval", "'1 month'", "time", "months"},
		{"date", "'0044-03-15 BC'", "date", "date"},
		{"timestamp", "'12000-01-01'", "datetime(6)", "date"},
		{"float8", "'NaN'", "double", "NaN"},
	}
}
