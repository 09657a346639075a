package postgres

import "fmt"

// reportedColumns has the kinds of columns on which Debezium's connector has failed or changed values for
// its users. The snapshot and the stream must both give the value.
func reportedColumns(d *database) {
	cases := []struct{ column, value, want string }{
		{"numeric(5,2) DEFAULT NULL::numeric", "1.5", "1.50"},
		{"int DEFAULT ' 7 '", "DEFAULT", "7"},
		{"numeric(2,-3)", "12345", "12000"},
		{"numeric(4,1)[]", "'{1.5,NULL}'", "[1.5, null]"},
		{"mood DEFAULT 'a,b'", "DEFAULT", "a,b"},
		{"mood[]", `'{"a,b"}'`, "[a,b]"},
		{"timestamp", "'0001-01-01 00:00:00'", "-62135596800000000"},
		{"date", "'0001-12-31 BC'", "-719163"},
	}
	d.config["decimal.handling.mode"] = "string"
	d.exec("CREATE TYPE mood AS ENUM ('a,b')")
	for i, c := range cases {
		d.exec(fmt.Sprintf("CREATE TABLE t%d (id int PRIMARY KEY, v %s); INSERT INTO t%[1]d VALUES (1, %[3]s)",
			i, c.column, c.value))
	}
	s := d.start(nil)
	for i, c := range cases {
		mark := "last_in_data_collection"
		if i == 0 {
			mark = "first"
		} else if i == len(cases)-1 {
			mark = "last"
		}
		d.expect(s, fmt.Sprintf("t%d r [1, %s] %s", i, c.want, mark))
	}
	for i, c := range cases {
		d.exec(fmt.Sprintf("INSERT INTO t%d VALUES (2, %s)", i, c.value))
		d.expect(s, fmt.Sprintf("t%d c [2, %s]", i, c.want))
	}
}
