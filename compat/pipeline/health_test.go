package pipeline_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// An operator runs commands against a cluster, in a directory of the test.
type operator struct {
	*testing.T
	exe, dir string
	env      []string
}

func newOperator(t *testing.T) *operator {
	suite.Slow(t)
	return &operator{T: t, exe: testbed.Ottla(t), dir: t.TempDir()}
}

func (o *operator) check(err error) {
	o.Helper()
	if err != nil {
		o.Fatal(err)
	}
}

func (o *operator) path(name string) string { return filepath.Join(o.dir, name) }

// write writes lines to a file, and returns its path.
func (o *operator) write(name string, lines ...string) string {
	o.Helper()
	o.check(os.MkdirAll(filepath.Dir(o.path(name)), 0o755))
	o.check(os.WriteFile(o.path(name), []byte(strings.Join(lines, "\n")+"\n"), 0o600))
	return o.path(name)
}

func (o *operator) command(args ...string) *exec.Cmd {
	cmd := exec.Command(o.exe, args...)
	cmd.Dir = o.dir
	cmd.Env = append([]string{"HOME=" + o.dir}, o.env...)
	return cmd
}

func (o *operator) ottla(args ...string) string {
	o.Helper()
	return testbed.Run(o.T, o.command(args...))
}

// matches runs a command, and returns an error unless each pattern matches a line of its output.
func (o *operator) matches(args []string, patterns ...string) error {
	out, _ := o.command(args...).CombinedOutput() // health exits with 3 for a problem
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).Match(out) {
			return fmt.Errorf("no line matches %s:\n%s", pattern, out)
		}
	}
	return nil
}

func (o *operator) await(args []string, patterns ...string) {
	o.Helper()
	wait.For(o.T, strings.Join(args, " "), func() error { return o.matches(args, patterns...) })
}

func (o *operator) awaitHealth(patterns ...string) {
	o.Helper()
	o.await([]string{"cluster", "health"}, patterns...)
}

const healthy = "^the cluster is healthy"

// importLines creates the connector "importer", which copies a file of JSON lines to the topic "lines".
func (o *operator) importLines(file string, properties ...string) {
	o.Helper()
	o.ottla("topic", "create", "lines")
	config := o.write("importer.properties", append(properties,
		"name=importer", "connector.class=FileStreamSource", "topic=lines", "file="+file,
		"value.converter=StringConverter",
	)...)
	o.await([]string{"connect", "create", config, "--replace"}, "^(created|updated) importer")
	o.await([]string{"consume", "lines", "--end"}, "who")
}

const createTally = "CREATE MATERIALIZED VIEW tally AS SELECT who, count(*) AS n FROM lines GROUP BY who"

// With a properties file, the services stay off unless they are asked for.
func TestHealthNamesWorkWhoseServiceIsOff(t *testing.T) {
	o := newOperator(t)
	nodes := testbed.NewCluster(t, 1)
	node := nodes[0]
	connect := testbed.FreeAddr(t)
	o.env = []string{"OTTLA_BOOTSTRAP_SERVER=" + node.Addr, "OTTLA_CONNECT_URL=http://" + connect}
	o.check(nodes.Configure(
		"offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0",
		"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
		"transaction.state.log.num.partitions=1", "share.coordinator.state.topic.replication.factor=1",
	))
	serve := []string{o.exe, "serve", node.Properties}
	node.Command = slices.Concat(serve, []string{
		"--set", "ottla.connect.enable=true", "--set", "ottla.connect.listener=" + connect,
		"--set", "ottla.connect.allowed.paths=" + o.path("in"),
		"--set", "ottla.sql.enable=true", "--set", "ottla.sql.state.dir=" + o.path("sql"),
	})
	testbed.StartNodes(t, node)
	awaitReady(t, node.Process)
	o.importLines(o.write("in/lines", `{"who":"ann"}`))
	o.ottla("sql", createTally)
	o.await([]string{"sql", "SELECT n FROM tally"}, "^1$")

	testbed.Stop(t, node.Process)
	node.Command = serve
	testbed.StartNodes(t, node)
	const (
		noWorker = "^bad\t.*connector importer: no Connect worker .*ottla.connect.enable=true"
		noRunner = "^bad\t.*view tally: no SQL runner .*ottla.sql.enable=true"
	)
	o.awaitHealth(noWorker, noRunner)
	found, _ := o.command("doctor", "--for", "0s").Output()
	if strings.Count(string(found), "connector importer: ") != 1 || strings.Count(string(found), "view tally: ") != 1 {
		t.Errorf("doctor does not name each once:\n%s", found)
	}

	// Separate processes take over, and then die without a word.
	services := []*process.Process{
		testbed.Start(t, o.command("connect", "worker",
			"--set", "listeners="+connect, "--set", "ottla.connect.allowed.paths="+o.path("in"))),
		testbed.Start(t, o.command("sql", "serve", "--state-dir", o.path("sql"))),
	}
	o.awaitHealth(healthy)
	for _, service := range services {
		service.Kill()
	}
	o.awaitHealth(noWorker, noRunner)
}
