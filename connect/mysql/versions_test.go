package mysql

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

func TestOlderVersions(t *testing.T) {
	for _, version := range []string{"5.7", "8.0"} {
		t.Run(version, func(t *testing.T) {
			start := func(id string) *server {
				return &server{
					MySQL: testbed.StartMySQLVersion(t, version, "--gtid-mode=ON", "--enforce-gtid-consistency=ON",
						"--performance-schema=OFF", "--server-id="+id),
				}
			}
			s := start("1")
			bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
			run := func(name string, test func(*database)) {
				t.Run(name, func(t *testing.T) { test(newDatabase(t, s, bootstrap, name, nil)) })
			}
			replica := start("2")
			run("failover", func(d *database) { failsOver(d, replica) })
			replica.Stop()
			run("online", followsOnlineChange)
			run("replaced", noticesReplacedTable)
			run("xa", warnsOfPreparedXA)
			run("definitions", checksDefinitions)
			if version != "5.7" {
				run("every_record", resumesAfterEveryRecord)
				run("hidden", capturesHiddenColumns)
				run("accounts", authenticates)
			}
			s.disableGTIDs()
			run("snapshot", resumesSnapshot)
			run("purged", failsAfterPurge)
		})
	}
}

// failsOver moves to a replica in the middle of a transaction, and between two swaps of column names.
func failsOver(d *database, replica *server) {
	const swap = "ALTER TABLE t CHANGE a b int, CHANGE b a int"
	d.config["column.exclude.list"] = "failover.t.b"
	replica.Exec(
		"",
		"FLUSH BINARY LOGS",
		fmt.Sprintf(
			"CHANGE MASTER TO MASTER_HOST = '%s', MASTER_PORT = %s, MASTER_USER = '%s', MASTER_PASSWORD = '%s', "+
				"MASTER_AUTO_POSITION = 1 /*!80000 , MASTER_SSL = 1 */",
			d.server.Host, d.server.Port, testbed.MySQLUser, testbed.Password),
		"START SLAVE",
	)
	d.exec("CREATE TABLE t (id int PRIMARY KEY, a int, b int); INSERT INTO t VALUES (1, 10, 20)")
	d.expect("t r [1 10] last")
	d.exec(swap, "INSERT INTO t VALUES (2, 10, 20), (3, 10, 20)", swap)
	d.expect("t c [2 20]")
	got := replica.value(fmt.Sprintf("SELECT WAIT_FOR_EXECUTED_GTID_SET('%s', 60)",
		d.server.value("SELECT @@global.gtid_executed")))
	if got != "0" {
		d.Fatal("the replica does not catch up")
	}
	replica.Exec(d.name, "STOP SLAVE", "INSERT INTO t VALUES (4, 10, 20)", swap, "INSERT INTO t VALUES (5, 10, 20)")
	primary := d.server
	d.config["database.port"] = replica.Port
	d.oneByOne("t c [2 20]", "t c [3 20]", "t c [4 10]", "t c [5 20]")

	// The failover comes after the task has started.
	env := d.env()
	settings, _ := newSettings(env.Config)
	t := &task{settings: settings, env: env, variables: variables{"server_uuid": primary.value("SELECT @@server_uuid")}}
	v, err := t.openView(d.Context())
	if err == nil {
		v.close()
		d.Fatal("a snapshot starts on another server")
	}
	for _, err := range []error{err, t.follow(d.Context(), &offset{})} {
		if !strings.Contains(fmt.Sprint(err), "the server has changed") {
			d.Errorf("got the error %v", err)
		}
	}

	d.config["database.port"] = primary.Port
	d.expectFailure("a lagging replica")
}

// followsOnlineChange restarts while a copy is being filled. The first one precedes the snapshot.
func followsOnlineChange(d *database) {
	d.config[historyPrefix+"store.only.captured.tables.ddl"] = "true"
	d.config["table.include.list"] = "online.t"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE TABLE __t_new (id int PRIMARY KEY, a int)")
	d.expect("t r [1] last")
	d.exec(
		"RENAME TABLE t TO _t_old, __t_new TO t; DROP TABLE _t_old",
		"create /* gh-ost */ table `online`.`_t_gho` like `online`.`t`",
		"alter /* gh-ost */ table `online`.`_t_gho` add b int first",
		"INSERT INTO _t_gho VALUES (0, 0, 0); INSERT INTO t VALUES (2, 3)",
	)
	d.expect("t c [2 3]")
	d.exec("rename /* gh-ost */ table `online`.`t` to `online`.`_t_del`, `online`.`_t_gho` to `online`.`t`",
		"INSERT INTO t VALUES (4, 5, 6), (7, 8, 9)")
	d.oneByOne("t c [4 5 6]", "t c [7 8 9]")
}

// noticesReplacedTable swaps in a copy that was incomplete when the snapshot started.
func noticesReplacedTable(d *database) {
	d.config["table.include.list"] = "replaced.a,replaced.b"
	d.exec("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b LIKE a; INSERT INTO a VALUES (1), (2), (3); INSERT INTO b VALUES (1), (2)",
		"DO SLEEP(1.1)", // creation times have whole seconds
		"CREATE TABLE _b_gho LIKE b; INSERT INTO _b_gho VALUES (1)")
	source := d.start()
	source.Next()
	d.exec("INSERT INTO _b_gho VALUES (2); RENAME TABLE b TO _b_del, _b_gho TO b")
	if _, err := source.Wait(); !strings.Contains(fmt.Sprint(err), "snapshot of replaced.b: the table was replaced") {
		d.Fatalf("got the error %v", err)
	}
	d.offsets = source.Offsets()
	d.expect("a r [1]", "a r [2]", "a r [3]", "b r [1]", "b r [2] last")
}

func warnsOfPreparedXA(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	d.exec("XA START 'a'; INSERT INTO t VALUES (2); XA END 'a'; XA PREPARE 'a'")
	source := d.start()
	got := summary(source.Next())
	d.exec("XA START 'b'; INSERT INTO t VALUES (3); XA END 'b'; XA PREPARE 'b'; XA COMMIT 'b'",
		"XA START 'a2'; INSERT INTO t VALUES (4); XA END 'a2'; XA COMMIT 'a2' ONE PHASE")
	d.exec("XA COMMIT 'a'")
	if got += ", " + summary(source.Next()) + ", " + summary(source.Next()); got != "t r [1] last, t c [3], t c [4]" {
		d.Errorf("got %s", got)
	}
	d.awaitWarning("prepared before the snapshot or the stored offset may have changed rows of xa.t")
	if warnings := d.host.Progress().Warnings; len(warnings) != 1 {
		d.Errorf("got the warnings %q", warnings)
	}
}

// capturesHiddenColumns has generated keys, which the server is set to hide, and the columns of functional indexes.
func capturesHiddenColumns(d *database) {
	d.exec("SET GLOBAL show_gipk_in_create_table_and_information_schema = OFF")
	defer d.exec("SET GLOBAL show_gipk_in_create_table_and_information_schema = ON")
	create := func(name string) {
		d.exec("SET sql_generate_invisible_primary_key = ON",
			"CREATE TABLE "+name+
				" (a int, v int AS (a + 1), s int AS (a + 2) STORED, i int INVISIBLE DEFAULT 9, KEY ((a * 2)))",
			"INSERT INTO "+name+" (a) VALUES (5)")
	}
	create("t")
	d.expect("t r [1 5 6 7 9] last")
	create("u")
	d.exec("ALTER TABLE t ADD z int DEFAULT 3; UPDATE t SET a = 6; DELETE FROM u")
	d.oneByOne("u c [1 5 6 7 9]", "t u [1 6 7 8 9 3]", "u d [1 5 6 7 9]")
}

// authenticates also limits TLS to a cipher suite of MySQL 5.7.
func authenticates(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY)",
		"SET GLOBAL tls_version = 'TLSv1.2', GLOBAL ssl_cipher = 'AES128-GCM-SHA256'; ALTER INSTANCE RELOAD TLS")
	defer d.exec("SET GLOBAL tls_version = DEFAULT, GLOBAL ssl_cipher = DEFAULT; ALTER INSTANCE RELOAD TLS")
	for _, plugin := range []string{"mysql_native_password", "caching_sha2_password", "sha256_password"} {
		for _, mode := range []string{"disabled", "required"} {
			user := plugin + mode
			d.exec("CREATE USER "+user+" IDENTIFIED WITH "+plugin+" BY 'a password of more than twenty bytes'",
				"GRANT SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+user)
			d.config["database.user"] = user
			d.config["database.password"] = "a password of more than twenty bytes"
			d.config["database.ssl.mode"] = mode
			if problems := validate(d.Context(), d.env()); len(problems) > 0 {
				d.Errorf("%s with TLS %s: %v", plugin, mode, problems)
			}
		}
	}
	d.exec("SET GLOBAL ssl_cipher = 'DHE-RSA-AES128-GCM-SHA256'; ALTER INSTANCE RELOAD TLS")
	if problems := validate(d.Context(), d.env()); !strings.Contains(fmt.Sprint(problems), "must support TLS 1.2") {
		d.Errorf("without a common cipher suite, the problems are %v", problems)
	}
}

// A server without TLS asks for the password itself, as for an LDAP account.
func TestClearPasswordNeedsTLS(t *testing.T) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	received := make(chan []byte, 1)
	go func() {
		defer close(received)
		c, err := listener.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		exchange := func(sequence byte, packet string) []byte {
			_, _ = c.Write(append([]byte{byte(len(packet)), 0, 0, sequence}, packet...))
			var header [4]byte
			_, _ = io.ReadFull(c, header[:])
			response, _ := io.ReadAll(io.LimitReader(c, int64(header[0])|int64(header[1])<<8))
			return response
		}
		exchange(0,
			"\x0a8.0.0\x00\x01\x00\x00\x0012345678\x00\x00\x82\x2d\x00\x00\x08\x00\x15"+strings.Repeat("\x00", 10)+
				"123456789012\x00mysql_native_password\x00")
		received <- exchange(2, "\xfemysql_clear_password\x00")
	}()
	config := map[string]string{
		"database.user":               "u",
		"database.password":           "secret",
		"database.ssl.mode":           "disabled",
		"database.server.id":          "7",
		"topic.prefix":                "p",
		historyPrefix + "kafka.topic": "h",
	}
	config["database.hostname"], config["database.port"], _ = net.SplitHostPort(listener.Addr().String())
	_, err := dial(t.Context(), connecttest.Env(t, properties(), config))
	if got := <-received; len(got) > 0 || !strings.Contains(fmt.Sprint(err), "clear text") {
		t.Errorf("the server got %q, and the error is %v", got, err)
	}
}
