package jdbc

import "testing"

// state1 is what version 1 of the format has stored after users 1, 2 and 3 had arrived with the same email address.
const state1 = `INSERT INTO ottla_sink_state VALUES
	('sources', 'e3b98a4da31a127d4bde6e43033f66ba', '', 't', 'sink1', '{"tables":[{"table":"origin"}]}', 1798866561),
	('waiting', 'e3b98a4da31a127d4bde6e43033f66ba', 'd74a4bce415facd50d7d8a0daf6f99a2', 't', 'sink1',
		'{"table":"t","keys":1,"cells":[{"column":"id","int":2,"expr":"?"},{"column":"email","text":"a","expr":"?"},' ||
		'{"column":"body","text":"y","expr":"?"}]}', 1798866561),
	('waiting', 'e3b98a4da31a127d4bde6e43033f66ba', 'cf12bd1b7185e354be3dbdfbb8c6b01f', 't', 'sink1',
		'{"table":"t","keys":1,"cells":[{"column":"id","int":3,"expr":"?"},{"column":"email","text":"a","expr":"?"},' ||
		'{"column":"body","text":"z","expr":"?"}]}', 1798866561)`

func TestState1IsUnderstood(t *testing.T) {
	d := sqliteServer().open(t, "main")
	users := d.createUsers()
	d.exec("CREATE TABLE ottla_sink_state (kind varchar(16), scope varchar(32), id varchar(32), target text, "+
		"connector text, content text, written bigint, PRIMARY KEY (kind, scope, id))",
		state1, "INSERT INTO t VALUES (1, 'a', 'x')")
	w := d.sink(debeziumSink, replica())
	w.wantStatus("2 rows wait")
	w.put(users.event("d", 3, nil, ""), users.event("d", 1, nil, ""))
	w.settles(allRows, "2|a|y")
}
