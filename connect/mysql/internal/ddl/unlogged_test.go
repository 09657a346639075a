package ddl

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/internal/cdc"
)

func catalogWithRows(t *testing.T) *Catalog {
	c := NewCatalog(0, "utf8mb4")
	for _, sql := range []string{
		"CREATE TABLE t (id int PRIMARY KEY, n int, s varchar(20), u varchar(20) CHARSET utf8mb3, d decimal(6,2), " +
			"e enum('a','b'), at datetime(3), body text)",
		"CREATE TABLE o (id int)",
	} {
		if _, err := c.Apply(Statement{SQL: sql, Database: "d", Printed: true}); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func TestUnlogged(t *testing.T) {
	const lax = "LAX " // the statement runs without a strict mode
	for clauses, want := range map[string]string{
		"ADD c int": "",
		"ADD COLUMN c timestamp NULL AFTER n, ALGORITHM=INSTANT":                                  "",
		"DROP n, ADD INDEX i (s), RENAME INDEX a TO b, LOCK=NONE":                                 "",
		"ADD CONSTRAINT f FOREIGN KEY (n) REFERENCES o (id) ON DELETE CASCADE":                    "",
		"MODIFY n bigint NOT NULL, CHANGE s s varchar(255) DEFAULT 'x' COMMENT 'y'":               "",
		"MODIFY s text, MODIFY body longtext, MODIFY d decimal(12,2), MODIFY e enum('a','b','c')": "",
		"CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin":                                    "",
		"ALTER n SET DEFAULT 1, ENGINE=InnoDB ROW_FORMAT=DYNAMIC, FORCE":                          "",
		"DISABLE KEYS": "",
		"REORGANIZE PARTITION p, q INTO (PARTITION r VALUES LESS THAN (9))": "",
		"COALESCE PARTITION 2":                "",
		"PARTITION BY HASH (id) PARTITIONS 2": "",
		"ADD c char(0); MODIFY c char(0)":     "",
		"ADD c decimal; MODIFY c decimal(0)":  "",
		lax + "MODIFY n bigint":               "",

		"ADD c int DEFAULT 0":                                     "the new column c",
		"ADD c int NOT NULL":                                      "the new column c",
		"ADD c int AS (n + 1)":                                    "the new column c",
		"ADD c timestamp":                                         "the new column c",
		"ADD c int; ALTER c SET DEFAULT 1":                        "the first default of column c",
		"DROP n; ADD n int":                                       "the new column n",
		"DROP n, ADD n int":                                       "a new definition of column n",
		"RENAME COLUMN n TO m":                                    "the new name of column m",
		"CHANGE n N int":                                          "the new name of column N",
		"MODIFY n varchar(9)":                                     "the conversion of column n",
		"MODIFY n boolean":                                        "the conversion of column n",
		"MODIFY id int AUTO_INCREMENT":                            "the conversion of column id",
		"MODIFY s varchar(10)":                                    "the conversion of column s",
		"MODIFY s char(20)":                                       "the conversion of column s",
		"MODIFY s varchar(20) CHARSET latin1":                     "the conversion of column s",
		"MODIFY body varchar(20000)":                              "the conversion of column body",
		"MODIFY d decimal(6,1)":                                   "the conversion of column d",
		"MODIFY e enum('b','c')":                                  "the conversion of column e",
		"MODIFY at datetime":                                      "the conversion of column at",
		lax + "MODIFY n int NOT NULL":                             "the conversion of column n",
		lax + "MODIFY n tinyint":                                  "the conversion of column n",
		lax + "MODIFY n int unsigned":                             "the conversion of column n",
		lax + "ADD c varchar(5); MODIFY c varchar(0)":             "the conversion of column c",
		lax + "ADD c char; MODIFY c char(0)":                      "the conversion of column c",
		lax + "ADD c varbinary(5); MODIFY c varbinary(0)":         "the conversion of column c",
		lax + "ADD c binary(10); MODIFY c binary(0)":              "the conversion of column c",
		"TRUNCATE PARTITION p":                                    "TRUNCATE PARTITION",
		"IMPORT TABLESPACE":                                       "IMPORT TABLESPACE",
		"EXCHANGE PARTITION p WITH TABLE o":                       "EXCHANGE PARTITION, EXCHANGE PARTITION",
		"COMMENT 'x' ENGINE=BLACKHOLE":                            "ALTER TABLE … ENGINE=",
		"REORGANIZE PARTITION p INTO (PARTITION r VALUES IN (9))": "ALTER TABLE … REORGANIZE PARTITION",
		"FORCE, FUTURE CLAUSE":                                    "ALTER TABLE … FUTURE CLAUSE",
	} {
		c := catalogWithRows(t)
		var causes []string
		rest, isLax := strings.CutPrefix(clauses, lax)
		for clause := range strings.SplitSeq(rest, ";") {
			changes, err := c.Apply(Statement{SQL: "ALTER TABLE t " + clause, Database: "d", Strict: !isLax})
			if err != nil {
				t.Fatalf("%s: %v", clauses, err)
			}
			for _, u := range changes[0].Unlogged {
				causes = append(causes, u.Cause)
			}
		}
		if got := strings.Join(causes, ", "); got != want {
			t.Errorf("%s: got %q, want %q", clauses, got, want)
		}
	}
}

func TestTargets(t *testing.T) {
	for sql, want := range map[string]string{
		"INSERT IGNORE INTO `d`.`t` SELECT * FROM o":    "[d.t]",
		"REPLACE INTO checksums SELECT COUNT(*) FROM t": "[]",
		"UPDATE t JOIN o USING (id) SET n = 1":          "[d.t d.o]",
		"DELETE FROM t WHERE id IN (SELECT id FROM o)":  "[d.t]",
		"LOAD DATA INFILE '/x' INTO TABLE `o` (`id`)":   "[d.o]",
		"UPDATE other.t SET n = 'o'":                    "[]",
	} {
		if got := fmt.Sprint(catalogWithRows(t).Targets(Statement{SQL: sql, Database: "d"})); got != want {
			t.Errorf("%s: got %s, want %s", sql, got, want)
		}
	}
}

func TestWrittenNames(t *testing.T) {
	for sql, want := range map[string]string{
		"REPLACE INTO `percona`.`checksums` (n) SELECT COUNT(*) FROM t": "[percona.checksums]",
		"UPDATE percona.heartbeat SET ts = 1":                           "[percona.heartbeat]",
		"UPDATE ops.heartbeat h SET ts = 1":                             "[ops.heartbeat]",
		"UPDATE ops.a AS x, a_view v SET n = 1":                         "[ops.a d.a_view]",
		"DELETE FROM ops.log ORDER BY id LIMIT 10":                      "[ops.log]",
		"INSERT DELAYED ops.log VALUE (1)":                              "[ops.log]",
		"DELETE FROM a_view WHERE id = 1":                               "[d.a_view]",
	} {
		if got := fmt.Sprint(catalogWithRows(t).WrittenNames(Statement{SQL: sql, Database: "d"})); got != want {
			t.Errorf("%s: got %s, want %s", sql, got, want)
		}
	}
}

func TestOutline(t *testing.T) {
	table := NewCatalog(0, "").Outline(Statement{Database: "d", SQL: "CREATE TABLE `t` (`a` future_type, `b` int, " +
		"KEY `k` (`a`), CONSTRAINT `f` FOREIGN KEY (`a`, `b`) REFERENCES `e`.`p` (`x`, `y`) ON DELETE SET NULL " +
		"ON UPDATE CASCADE, CONSTRAINT `g` FOREIGN KEY (`b`) REFERENCES `q` (`z`), CONSTRAINT `c` CHECK (`a` > 0))"})
	want := []ForeignKey{
		{[]string{"a", "b"}, cdc.TableID{Namespace: "e", Name: "p"}, []string{"x", "y"}, SetValue, Cascade},
		{[]string{"b"}, cdc.TableID{Namespace: "d", Name: "q"}, []string{"z"}, Restrict, Restrict},
	}
	if fmt.Sprint(table.ForeignKeys) != fmt.Sprint(want) || len(table.Columns) != 2 {
		t.Errorf("got %+v", table)
	}
}
