package mysql

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestWholeDatabase(t *testing.T) {
	suite.Slow(t)
	for name, start := range map[string]func(*testing.T) *server{
		"mysql": func(t *testing.T) *server {
			return &server{MySQL: testbed.StartMySQLVersion(t, "8.4", "--performance-schema=OFF")}
		},
		"mariadb": func(t *testing.T) *server { return startMariaDB(t) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			s.Exec("", "CREATE USER capture IDENTIFIED BY 'secret'",
				"GRANT RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO capture")
			bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
			p := newPipeline(newDatabase(t, s, bootstrap, "shop", nil), bootstrap)
			p.config[cdc.SkipProperty] = "true"
			p.config["topic.creation.default.partitions"] = "1"
			p.config["topic.creation.default.replication.factor"] = "1"
			p.config["topic.creation.default.cleanup.policy"] = "compact"
			skipsUntilTheRemedy(p)
			followsTables(p)
			repairsARemovedTable(p)
			convertsValuesAndIgnoresHeartbeats(p)
		})
	}
}

func skipsUntilTheRemedy(p *pipeline) {
	for _, table := range []string{"good", "denied", "invisible"} {
		p.create(table)
	}
	p.exec("CREATE TABLE keyless SELECT * FROM good",
		"GRANT SELECT ON good TO capture; GRANT SELECT ON keyless TO capture; GRANT INSERT ON denied TO capture")
	env := connecttest.Env(p, p.server.connector().Config, p.config)
	if problems := validate(p.Context(), env); problems != nil {
		p.Errorf("validation reports %v", problems)
	}
	described := must(describeCaptured(p.Context(), env))
	if len(described) != 3 || described[1].Skipped != "" || described[1].Database != "shop" ||
		described[1].Table != "good" || !strings.Contains(described[2].Skipped, "no primary key") {
		p.Fatalf("the tables are described as %+v", described)
	}
	p.worker.Put(p.name, p.config)
	p.awaitTables("shop.keyless skipped", "shop.denied skipped")
	p.exec("DELETE FROM keyless WHERE id = 1; DELETE FROM denied WHERE id = 1; DELETE FROM good WHERE id = 1")
	p.awaitEqual("good")
	_, grant, _ := strings.Cut(described[0].Skipped, "run: ")
	p.whileStopped(func() { p.exec("ALTER TABLE keyless ADD PRIMARY KEY (id)") })
	p.awaitEqual("keyless")
	p.exec(grant, "GRANT SELECT ON invisible TO capture")
	p.awaitEqual("denied", "invisible")
	p.awaitTables()
}

func followsTables(p *pipeline) {
	p.whileStopped(func() {
		p.exec("GRANT SELECT ON shop.* TO capture")
		p.create("late")
	})
	p.create("xmoved")
	p.exec("RENAME TABLE xmoved TO moved; CREATE TABLE copied SELECT * FROM late",
		"ALTER TABLE keyless DROP PRIMARY KEY; DELETE FROM keyless WHERE id = 2",
		"CREATE TABLE _good_gho LIKE good; INSERT INTO _good_gho SELECT * FROM late",
		"RENAME TABLE good TO _good_del, _good_gho TO good")
	p.awaitTables("shop.copied skipped", "shop.keyless skipped", "shop._good_del skipped")
	p.awaitStatusWarning("the topic is out of date for shop.keyless,")
	p.exec(
		"ALTER TABLE copied ADD PRIMARY KEY (id); CREATE UNIQUE INDEX i ON keyless (id); DROP TABLE _good_del, denied")
	p.awaitEqual("late", "moved", "copied", "keyless", "good")
	if p.rows["_good_gho"] != nil {
		p.Error("the scratch table has a topic")
	}
	if p.server.mariaDB {
		p.exec("CREATE TABLE versioned (id int PRIMARY KEY) WITH SYSTEM VERSIONING; INSERT INTO versioned VALUES (1)")
		p.awaitTables("shop.versioned skipped", "shop.denied dropped")
		p.exec("ALTER TABLE versioned DROP SYSTEM VERSIONING")
		p.awaitEqual("versioned")
	}
	p.awaitTables("shop.denied dropped")
}

func repairsARemovedTable(p *pipeline) {
	p.config[cdc.ExcludeProperty] = "shop.late"
	p.whileStopped(func() { p.worker.Do("PUT", "/connectors/shop/config", p.config, nil) })
	p.exec("DELETE FROM late WHERE id = 1; DELETE FROM good WHERE id = 1")
	p.awaitEqual("good")
	if p.compare("late") == nil {
		p.Error("the removed table is still captured")
	}
	delete(p.config, cdc.ExcludeProperty)
	p.worker.Put(p.name, p.config)
	p.awaitEqual("late")
}

func convertsValuesAndIgnoresHeartbeats(p *pipeline) {
	p.exec("CREATE TABLE mysql.heartbeat (id int PRIMARY KEY, n int); SET binlog_format = STATEMENT",
		"INSERT INTO mysql.heartbeat(id, n) VALUE(1, 1) ON DUPLICATE KEY UPDATE n = 2",
		"SET binlog_format = ROW, sql_mode = ''",
		"CREATE TABLE zero (id int, day date, PRIMARY KEY (id, day)); INSERT INTO zero VALUES (1, '0000-00-00')")
	if warnings := p.awaitStatusWarning("column shop.zero.day"); strings.Contains(warnings, statementWarning) {
		p.Errorf("the warnings are %s", warnings)
	}
	p.awaitTables("shop.denied dropped")
}

// awaitStatusWarning returns the warnings in the status once they contain a text.
func (p *pipeline) awaitStatusWarning(want string) (warnings string) {
	p.Helper()
	wait.For(p, "the warning "+want, func() error {
		for _, task := range p.worker.Status(p.name).Tasks {
			warnings = fmt.Sprint(task.Details.Warnings)
		}
		if !strings.Contains(warnings, want) {
			return fmt.Errorf("the warnings are %s", warnings)
		}
		return nil
	})
	return warnings
}

func TestRemediesOfHostedServices(t *testing.T) {
	for want, v := range map[string]variables{
		"SET PERSIST":    {"version": "8.4.0", "basedir": "/usr/"},
		"RDS instance":   {"version": "8.0.35", "basedir": "/rdsdbbin/mysql-8.0.35.R2/"},
		"Aurora cluster": {"version": "8.0.32", "basedir": "/rdsdbbin/oscar-8.0/", "aurora_version": "3.05.2"},
		"Cloud SQL":      {"version": "8.0.31-google"},
		"Azure":          {"version": "8.0.39-azure"},
	} {
		if got := v.howToSet("binlog_format", "ROW"); !strings.Contains(got, want) {
			t.Errorf("the remedy for %v is %q", v, got)
		}
	}
}
