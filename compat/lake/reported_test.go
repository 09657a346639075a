package lake_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// Other writers have produced unreadable tables from these records.
func (l *lake) testAwkwardRecords(t *testing.T) {
	const id = `"ffffffff-0000-4000-8000-000000000001"`
	for _, c := range []struct{ name, fields, partitionBy, row string }{
		{
			name:        "name_that_avro_rejects",
			fields:      `{"field":"1st-größe","type":"string"}`,
			partitionBy: "1st-größe",
			row:         `{"1st-größe":"a"}`,
		},
		{
			name:        "value_longer_than_a_file_name",
			fields:      `{"field":"url","type":"string"}`,
			partitionBy: "url",
			row:         `{"url":"` + strings.Repeat("../ä", 500) + `"}`,
		},
		{
			name:        "nested_partition_source",
			fields:      `{"field":"at","type":"struct","fields":[{"field":"city","type":"string"}]}`,
			partitionBy: "at.city",
			row:         `{"at":{"city":"Oslo"}}`,
		},
		{
			name:        "uuid_partitions",
			fields:      `{"field":"a","type":"string","name":"uuid"},{"field":"b","type":"string","name":"uuid"}`,
			partitionBy: "a,bucket(b, 5)",
			row:         `{"a":` + id + `,"b":` + id + `}`,
		},
		{
			name:   "dot_in_name",
			fields: `{"field":"a.b","type":"int32"}`,
			row:    `{"a.b":1}`,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			l.produce(t, c.name, withSchema(c.fields, c.row))
			table := l.startSink(t, c.name, map[string]string{"iceberg.tables.default-partition-by": c.partitionBy})
			l.await(t, table, []string{c.row})
		})
	}
}

// A delete file applies only to data files of its own partition spec.
func (l *lake) testUpsertsAcrossPartitionSpecs(t *testing.T) {
	people := l.newPeople("repartitioned")
	people.changeRandomly(t)
	table := l.startSink(t, "repartitioned", upserts())
	l.await(t, table, people.rows())
	for _, terms := range []string{"bucket(3, id)", "truncate(1, name)"} {
		statement := "ALTER TABLE {table} SET PARTITIONED BY (" + terms + ")"
		change(t, l.duckDB, testbed.IcebergRequest{Op: "sql", IcebergTable: table, SQL: statement})
		for range 2 {
			people.changeRandomly(t)
			l.await(t, table, people.rows())
		}
	}
}
