package postgres

import (
	"maps"
	"testing"
)

func TestPublicationsOfSlots(t *testing.T) {
	runInDatabases(t, map[string]func(*database){
		"own_publications":   ownPublications,
		"stated_publication": statedPublication,
		"earlier_slot":       earlierSlot,
		"row_filter":         preparedPublication,
	})
}

// twoConnectors starts a connector for the table a and one for b. Each must get the changes of its table.
func (d *database) twoConnectors() {
	d.config[autocreateProperty] = "filtered"
	d.config["table.include.list"] = "public.a"
	d.exec("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO a VALUES (1); INSERT INTO b VALUES (1)")
	second := *d
	second.config = maps.Clone(d.config)
	second.config["slot.name"] += "_2"
	second.config["table.include.list"] = "public.b"
	offsets := d.oneByOne(nil, "a r [1] last")
	secondOffsets := second.oneByOne(nil, "b r [1] last")
	d.exec("INSERT INTO a VALUES (2); INSERT INTO b VALUES (2)")
	d.oneByOne(offsets, "a c [2]")
	second.oneByOne(secondOffsets, "b c [2]")
}

func ownPublications(d *database) {
	delete(d.config, "publication.name")
	d.twoConnectors()
	d.exec(`DROP PUBLICATION own_publications_ottla_tables, own_publications_2_ottla_tables`)
}

func statedPublication(d *database) { d.twoConnectors() }

// A slot from Debezium or from an earlier release cannot use a publication that is newer than its changes.
func earlierSlot(d *database) {
	d.config["publication.name"] = "dbz_publication"
	d.config[autocreateProperty] = "filtered"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	offsets := d.oneByOne(nil, "t r [1] last")
	delete(d.config, "publication.name")
	d.exec("INSERT INTO t VALUES (2)")
	d.oneByOne(offsets, "t c [2]")
}

func preparedPublication(d *database) {
	if d.pg.Version < 15 {
		d.Skip("row filters need PostgreSQL 15")
	}
	delete(d.config, "publication.name")
	d.config[autocreateProperty] = "filtered"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)",
		"CREATE PUBLICATION dbz_publication FOR TABLE t WHERE (id > 1)")
	d.oneByOne(nil, "t r [2] last")
}
