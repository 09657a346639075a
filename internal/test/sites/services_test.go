package sites_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

const isMirror = "is a standby topic of " + name

// startSites returns a source that has done its work on ten lines, and a standby with a checkpoint after that.
func startSites(t *testing.T, ofStandby ...string) (source, standby *site) {
	shared := t.TempDir()
	warehouse := "ottla.iceberg.warehouse=file://" + filepath.Join(shared, "warehouse")
	must(t, os.Mkdir(filepath.Join(shared, "warehouse"), 0o755))
	source = startSite(t, shared, warehouse)
	source.appendLines(1, 10)
	_, err := source.register("first-value", "a")
	must(t, err)
	source.startWork()
	source.awaitLines(10)

	standby = startSite(t, shared, append(ofStandby, warehouse)...)
	standby.run("standby", "create", name, "--source", source.Addr, "--execute")
	standby.awaitCheckpoint()
	return source, standby
}

func TestServicesContinueAfterAFailover(t *testing.T) {
	suite.Slow(t)
	source, standby := startSites(t)
	standby.awaitParts(condition.Paused, isMirror, slices.Concat(services(), work())...)
	checkPausedServices(t, source, standby)
	checkCommands(t, standby)
	checkConsole(t, standby)
	for topics, needed := range map[string]string{
		"_ottla_sql.*": "SQL still needs these standby topics: lines, totals",
		"connect-.*":   "Connect still needs these standby topics: " + model.IcebergTopic + ", lines",
	} {
		_, err := standby.try("standby", "failover", name, "--topics", topics)
		mentions(t, err, needed)
	}

	standby.awaitCheckpoint()
	standby.Pause()
	lostID, err := source.register("lost-value", "c")
	must(t, err)
	source.appendLines(11, 20)
	source.awaitLines(20)
	source.rest(source.at.Iceberg).Do("GET", "/health", nil, nil) // records the last commit in the warehouse
	source.Kill()
	standby.Resume()
	standby.appendLines(21, 30)
	standby.run("standby", "failover", name, "--no-save", "--execute")

	if id, err := standby.register("first-value", "a"); err != nil || id != 1 {
		t.Errorf("the first schema has the ID %d, %v", id, err)
	}
	if id, err := standby.register("new-value", "d"); err != nil || id <= lostID {
		t.Errorf("a new schema has the ID %d, %v; the source has assigned %d", id, err, lostID)
	}
	// The warehouse knows of commits that the standby lacks.
	const marker = "_catalog/checkpoint.json"
	standby.awaitParts(condition.Failed, marker, "service "+condition.CatalogService)
	must(t, os.Remove(standby.path("warehouse/"+marker)))
	standby.awaitLines(30)
	standby.awaitParts(condition.Working, "", slices.Concat(services(), []string{"connector in", "view totals"})...)
}

func checkPausedServices(t *testing.T, source, standby *site) {
	id, err := source.register("second-value", "b")
	must(t, err)
	standby.Await(t, "the second schema", func() error {
		return standby.rest(standby.at.Registry).Try("GET", fmt.Sprint("/schemas/ids/", id), nil, nil)
	})
	_, err = standby.register("second-value", "b")
	must(t, err)
	_, err = standby.register("third-value", "c")
	mentions(t, err, "42205", isMirror)

	_, err = standby.try("connect", "list")
	mentions(t, err, isMirror)
	_, err = standby.try("sql", "DROP MATERIALIZED VIEW totals")
	mentions(t, err, isMirror)
	mentions(t, standby.run("sql", "-o", "csv", "SELECT sum(total) FROM totals"), "55")
	for group := range strings.Lines(standby.run("group", "list")) {
		mentions(t, group, "Empty")
	}
}

func checkCommands(t *testing.T, standby *site) {
	mentions(t, standby.run("topic", "list"), "mirroring")
	mentions(t, standby.run("topic", "describe", "lines"), "standby\tlines\tmirroring")
	report, _ := standby.try("doctor") // the machine may have problems
	lacks(t, report, "no members", "Connect:", "truncated")

	file := filepath.Join(t.TempDir(), "topics.yaml")
	must(t, os.WriteFile(file, []byte("topics:\n  - {name: lines, partitions: 7}\n"), 0o644))
	mentions(t, testbed.Run(t, standby.command("apply", file, "--execute")), "the topic is a mirror")
}

func checkConsole(t *testing.T, standby *site) {
	b := consoletest.New(t, []string{standby.Addr}, web.Config{})
	b.Await("/topics", "Standbys", "lines Standby")
	b.Await("/standbys", name, "Checkpoint", "lines", "connect-out", "standby failover "+name)
	b.Await("/topics/lines/produce", "This is a standby topic").Lacks("Value format")
}

func TestServicesFollowASwitchOverAndBack(t *testing.T) {
	suite.Slow(t)
	source, standby := startSites(t, "ottla.connect.enable=false")
	worker := testbed.Start(t, standby.command("connect", "worker", "--set", "listeners=http://"+standby.at.Connect,
		"--set", "ottla.connect.allowed.paths="+standby.shared))
	worker.Await(t, "a paused worker", func() error {
		var health struct{ Status string }
		err := standby.rest(standby.at.Connect).Try("GET", "/health", nil, &health)
		if health.Status != "paused" {
			return fmt.Errorf("its health is %q, %v", health.Status, err)
		}
		return nil
	})

	for round, from := range []*site{source, standby} {
		to := []*site{standby, source}[round]
		last := 20 + 10*round
		to.run("standby", "promote", name, "--execute")
		from.awaitParts(condition.Paused, isMirror, append(work(), "service registry", "service sql")...)
		to.appendLines(last-9, last)
		to.awaitLines(last)
		_, err := to.register(fmt.Sprint("subject", round), fmt.Sprint("field", round))
		must(t, err)
		to.awaitParts(condition.Working, "", append(work(), "service registry", "service sql")...)
		from.awaitCheckpoint()
	}
	_, asStandby, _ := strings.Cut(standby.Output(), isMirror) // until then, it has another cluster's warehouse
	lacks(t, source.Output()+asStandby+worker.Output(), "lost records", "was truncated or deleted")
}

func TestASwitchOverRepeatsNoRecordOfARunningSourceConnector(t *testing.T) {
	suite.Slow(t)
	shared := t.TempDir()
	rarely := testbed.WriteProperties(t, map[string]string{"offset.flush.interval.ms": "600000"})
	source := startSite(t, shared, "ottla.connect.config="+rarely)
	source.appendLines(1, 10)
	source.AwaitListener(t, source.at.Connect)
	source.rest(source.at.Connect).Put("in", map[string]string{
		"connector.class": "FileStreamSource", "file": source.path("in"), "topic": "lines",
		"value.converter": "StringConverter",
	})
	testbed.Consume(t, source.Addr, "lines", 10)
	standby := startSite(t, shared)
	standby.run("standby", "create", name, "--source", source.Addr, "--execute")

	_, err := standby.try("standby", "promote", name, "--topics", "connect-.*")
	mentions(t, err, "Connect still needs these standby topics: lines")
	standby.run("standby", "promote", name, "--execute")
	standby.appendLines(11, 11)
	var lines string
	standby.Await(t, "the new line", func() error {
		if lines = standby.run("consume", "lines", "--end"); !strings.Contains(lines, line(11)) {
			return fmt.Errorf("the topic has %q", lines)
		}
		return nil
	})
	if n := strings.Count(lines, "\n"); n != 11 {
		t.Errorf("the topic has %d records, want 11", n)
	}
}
