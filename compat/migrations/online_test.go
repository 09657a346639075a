package migrations_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// This file has the tools that rebuild a table while the application writes to it.

// onlineChange returns what such a tool is to change, and the columns that both versions of the table have.
func (r *relational) onlineChange() (clause, shared string) {
	var names []string
	for _, c := range r.columns[migrated] {
		names = append(names, c.name)
	}
	clause = pick(r.random, r.addition(), r.addition(), r.widening(), "MODIFY id bigint NOT NULL AUTO_INCREMENT")
	if c, found := r.choose(anyColumn); found && r.chance(20) {
		clause = "DROP COLUMN " + c.name
		names = slices.DeleteFunc(names, func(name string) bool { return name == c.name })
	}
	return cmp.Or(clause, "ENGINE=InnoDB"), strings.Join(names, ", ")
}

// copyInChunks copies the rows to a table, with writes in between.
func (r *relational) copyInChunks(insert, table, shared string) {
	for _, chunk := range []string{"<=", ">"} {
		r.exec("%s INTO %s (%[3]s) SELECT %[3]s FROM orders FORCE INDEX (PRIMARY) WHERE id %s %d LOCK IN SHARE MODE",
			insert, table, shared, chunk, initialRows/2)
		r.interleave()
	}
}

// ghost follows gh-ost, which applies the application's changes to its copy from the binary log. Here two statements do
// that. The sentry table blocks the rename until gh-ost drops it.
func (r *relational) ghost() bool {
	clause, shared := r.onlineChange()
	r.exec("create /* gh-ost */ table _orders_ghc (id bigint unsigned auto_increment primary key, " +
		"hint varchar(64) charset ascii not null unique, value varchar(4096) charset ascii not null)")
	r.exec("create /* gh-ost */ table _orders_gho like orders")
	r.exec("alter /* gh-ost */ table _orders_gho %s", clause)
	r.exec("insert /* gh-ost */ into _orders_ghc (hint, value) values ('state', 'GhostTableMigrated')")
	r.copyInChunks("insert /* gh-ost */ ignore", "_orders_gho", shared)
	r.exec("replace /* gh-ost */ into _orders_gho (%[1]s) select %[1]s from orders where id > %d", shared, coldRows)
	r.exec("delete /* gh-ost */ from _orders_gho where id not in (select id from orders)")
	r.exec("create /* gh-ost */ table _orders_del (id int auto_increment primary key) comment='ghost-cut-over-sentry'")
	r.exec("drop /* gh-ost */ table if exists _orders_del")
	r.exec("rename /* gh-ost */ table orders to _orders_del, _orders_gho to orders")
	r.interleave()
	r.exec("drop /* gh-ost */ table if exists _orders_ghc")
	r.exec("drop /* gh-ost */ table if exists _orders_del")
	return true
}

// onlineSchemaChange follows Percona's tool, whose triggers keep its copy current.
func (r *relational) onlineSchemaChange() bool {
	clause, shared := r.onlineChange()
	r.exec("CREATE TABLE _orders_new LIKE orders")
	r.exec("ALTER TABLE _orders_new %s", clause)
	replace := fmt.Sprintf("REPLACE INTO _orders_new (%s) VALUES (NEW.%s)",
		shared, strings.ReplaceAll(shared, ", ", ", NEW."))
	const trigger = "CREATE TRIGGER pt_osc_%s AFTER %s ON orders FOR EACH ROW %s"
	r.exec(trigger, "del", "DELETE", "DELETE IGNORE FROM _orders_new WHERE _orders_new.id <=> OLD.id")
	r.exec(trigger, "upd", "UPDATE", replace)
	r.exec(trigger, "ins", "INSERT", replace)
	r.copyInChunks("INSERT LOW_PRIORITY IGNORE", "_orders_new", shared)
	r.exec("ANALYZE TABLE _orders_new")
	r.exec("RENAME TABLE orders TO _orders_old, _orders_new TO orders")
	r.interleave()
	r.exec("DROP TABLE IF EXISTS _orders_old")
	return true
}

// repack follows pg_repack, which logs changes with a trigger while it copies the table. Its extension then gives the
// table the copy's files. VACUUM FULL stands for that step: it too keeps the table's OID and changes its files.
func (r *relational) repack() bool {
	r.transaction("CREATE SCHEMA repack",
		"CREATE TABLE repack.log_1 (id bigserial PRIMARY KEY, pk bigint, row orders)",
		"CREATE FUNCTION repack.log() RETURNS trigger LANGUAGE plpgsql AS "+
			"'BEGIN INSERT INTO repack.log_1 (pk, row) VALUES (OLD.id, NEW); RETURN NULL; END'",
		"CREATE TRIGGER repack_trigger AFTER INSERT OR DELETE OR UPDATE ON orders "+
			"FOR EACH ROW EXECUTE FUNCTION repack.log()")
	r.transaction("CREATE TABLE repack.table_1 AS SELECT * FROM ONLY orders WITH NO DATA",
		"INSERT INTO repack.table_1 SELECT * FROM ONLY orders")
	r.interleave()
	r.transaction("LOCK TABLE orders IN ACCESS EXCLUSIVE MODE", "DELETE FROM repack.log_1")
	r.exec("VACUUM FULL orders")
	return r.transaction("DROP SCHEMA repack CASCADE", "ANALYZE orders")
}
