package testbed_test

import (
	"os"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

func TestDatabasesKeepTheirDataAcrossACrash(t *testing.T) {
	pg := testbed.StartPostgres(t)
	my := testbed.StartMySQL(t)
	pg.Exec("postgres", "CREATE TABLE t (id int)")
	my.Exec("", "CREATE DATABASE d", "CREATE TABLE d.t (id int)")
	pg.Stop()
	my.Stop()
	pg.Start()
	my.Start()
	pg.Exec("postgres", "SELECT * FROM t")
	my.Exec("d", "SELECT * FROM t")
}

func TestJavaConnectRunsAConnector(t *testing.T) {
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	java := testbed.StartJavaConnect(t, testbed.WorkerProperties(bootstrap, "java"), testbed.ConnectFile,
		testbed.DebeziumPostgres, testbed.DebeziumMySQL)
	file := filepath.Join(t.TempDir(), "in")
	if err := os.WriteFile(file, []byte("a\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	java.Put("lines", map[string]string{"connector.class": "FileStreamSource", "file": file, "topic": "lines"})
	got := string(testbed.Consume(t, bootstrap, "lines", 1)[0].Value)
	if got != `{"schema":{"type":"string","optional":false},"payload":"a"}` {
		t.Error(got)
	}
}
