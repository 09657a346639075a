package mysql

import (
	"fmt"
	"strings"
)

// followsReportedStatements runs the kinds of statements that have stopped Debezium's connectors for its
// users. After each, a row must arrive with its values.
func followsReportedStatements(d *database) {
	const (
		both = iota
		onlyMySQL
		onlyMariaDB
	)
	d.exec("CREATE TABLE first (id int PRIMARY KEY); INSERT INTO first VALUES (1)")
	d.expect("first r [1] last")
	source := d.start()
	for i, c := range []struct {
		on                      int
		statements, value, want string
	}{
		{both, "ALTER TABLE @ CHANGE v sum int(11) DEFAULT NULL", "7", "7"},
		{both, "ALTER TABLE @ MODIFY v varchar(512) UNICODE", "'é表'", "é表"},
		{both, "ALTER TABLE @ MODIFY v char(2) ASCII BINARY", "'é'", "é"},
		{
			both,
			"ALTER TABLE @ MODIFY v varchar(5) CHARSET latin1; ALTER TABLE @ CONVERT TO CHARSET utf8mb4",
			"'😀'",
			"😀",
		},
		{both, "ALTER TABLE @ CHANGE v engine int, ENGINE InnoDB; FLUSH TABLE", "7", "7"},
		{both, "ALTER TABLE @ ADD w int, ADD KEY k (w); ALTER TABLE @ DROP COLUMN w, DROP INDEX k", "7", "7"},
		{both, "ALTER DATABASE reports /*!40100 DEFAULT CHARACTER SET latin2 */; DROP TABLE @; " +
			"CREATE TABLE @ (id int, v text, PRIMARY KEY (id) USING BTREE)", "'ł'", "ł"},
		{both, "ALTER TABLE @ MODIFY v date DEFAULT (curdate())", "'1970-01-03'", "2"},
		{both, "RENAME TABLES @ TO x@, x@ TO @", "7", "7"},
		{onlyMariaDB, "ALTER TABLE @ MODIFY v date NOT NULL DEFAULT curdate()", "'1970-01-03'", "2"},
		{onlyMySQL, "ALTER TABLE @ MODIFY v set('ALL', 'PIX') NOT SECONDARY", "'PIX'", "PIX"},
		{
			onlyMySQL,
			"CREATE USER u@ IDENTIFIED BY 'a'; ALTER USER u@ IDENTIFIED BY 'b' RETAIN CURRENT PASSWORD",
			"7",
			"7",
		},
	} {
		if c.on == onlyMySQL && d.server.mariaDB || c.on == onlyMariaDB && !d.server.mariaDB {
			continue
		}
		name := fmt.Sprint("t", i)
		script := "CREATE TABLE @ (id int PRIMARY KEY, v int); " + c.statements + "; INSERT INTO @ VALUES (1, " +
			c.value + ")"
		d.exec(strings.ReplaceAll(script, "@", name))
		if got, want := summary(source.Next()), name+" c [1 "+c.want+"]"; got != want {
			d.Errorf("after %s, got the record %s, want %s", c.statements, got, want)
		}
	}
}
