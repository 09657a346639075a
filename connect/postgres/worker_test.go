package postgres

import (
	"fmt"
	"maps"

	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// A worker with exactly-once delivery writes each row once, although its connections to the database
// are cut, and its stored offsets advance the slot.
func exactlyOnce(d *database) {
	const rows = 5000
	d.exec(fmt.Sprintf("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, %d)", rows))
	bootstrap := ottlatest.NewCluster(d).Bootstrap()[0]
	props := testbed.WorkerProperties(bootstrap, "connect")
	props["exactly.once.source.support"] = "enabled"
	maps.Copy(d.config, map[string]string{
		"exactly.once.support":           "required",
		"transforms":                     "unwrap",
		"transforms.unwrap.type":         "io.debezium.transforms.ExtractNewRecordState",
		"value.converter":                "org.apache.kafka.connect.json.JsonConverter",
		"value.converter.schemas.enable": "false",
	})
	workertest.Start(d, props, Plugins().With(debezium.Plugins())).Put(d.name, d.config)
	for round := range 3 {
		testbed.Consume(d, bootstrap, "p.public.t", round*rows+1)
		d.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'Ottla exactly_once'",
			fmt.Sprintf("INSERT INTO t SELECT generate_series(%d, %d)", (round+1)*rows+1, (round+2)*rows))
	}
	for i, r := range testbed.Consume(d, bootstrap, "p.public.t", 4*rows) {
		if want := fmt.Sprintf(`{"id":%d}`, i+1); string(r.Value) != want {
			d.Fatalf("got the record %s, want %s", r.Value, want)
		}
	}
	d.pg.Exec("postgres", "CREATE TABLE reached AS SELECT pg_current_wal_insert_lsn() AS at")
	awaitSQL(d.T, d.pg,
		"(SELECT confirmed_flush_lsn >= at FROM pg_replication_slots, reached WHERE slot_name = 'exactly_once')")
}
