package company_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// This file prepares and starts a cluster.

// The ports of the clusters are below the range of testbed.FreeAddr.
const (
	productionPorts = 14100
	standbyPorts    = 14200
	portsPerNode    = 20
)

// `ottla init` puts a node's listeners at these distances from its first port.
const (
	clientPort = 0
	httpPort   = 3
	restPort   = 8
)

// A cluster is the cluster of docs/users/production.md. Its methods fail the test unless they return an error.
type cluster struct {
	t     *testing.T
	name  string // of the directory and the profile that `ottla init` has created
	home  string // the home and working directory of commands
	nodes []*node
	// bucket holds the store, unless it is the zero value.
	bucket testbed.Bucket
	// program runs the operator's commands. Each node has its own program, which differs during an upgrade.
	program string
}

type node struct {
	*process.Process // the latest run

	id      int
	name    string // such as prod/node-1
	dir     string // the working directory, with server.properties
	port    int
	program string
	env     []string // credentials for the bucket
	runs    []*process.Process
}

// startProduction starts three nodes of the latest release. Each of the properties has the form name=value.
func startProduction(t *testing.T, bucket testbed.Bucket, properties ...string) *cluster {
	t.Helper()
	testbed.Require(t)
	c := &cluster{t: t, name: "prod", bucket: bucket, program: testbed.OttlaAt(t, testbed.LatestRelease())}
	c.prepare(productionPorts, properties)
	c.giveServicesALogin()
	c.start(c.nodes...)
	return c
}

// prepare writes the files of three nodes of c.program, with the `ottla init` of the same program.
func (c *cluster) prepare(firstPort int, properties []string) {
	c.t.Helper()
	c.home = c.t.TempDir()
	args := []string{"init", c.name, "--backup", c.store()}
	for id := 1; id <= 3; id++ {
		n := &node{id: id, port: firstPort + id*portsPerNode, program: c.program}
		n.name = fmt.Sprintf("%s/node-%d", c.name, id)
		n.dir = filepath.Join(c.home, n.name)
		c.nodes = append(c.nodes, n)
		args = append(args, n.address(clientPort))
	}
	for _, property := range properties {
		args = append(args, "--set", property)
	}
	if c.bucket.URL != "" {
		args = append(args, "--set", "ottla.tier.endpoint="+c.bucket.Endpoint)
		for _, n := range c.nodes {
			n.env = c.bucket.Environ()
		}
	}
	c.run(args...)
}

// giveServicesALogin follows the manual for a cluster with a standby, which cannot verify the owners of connectors and
// views.
func (c *cluster) giveServicesALogin() {
	for _, n := range c.nodes {
		appendLines(c.t, n.file("services.properties"), readFile(c.t, c.settings(admin)))
		appendLines(c.t, n.properties(), "ottla.connect.config=services.properties",
			"ottla.sql.config=services.properties")
	}
}

// start starts nodes together, because a new quorum waits for all voters, and waits until they are ready.
func (c *cluster) start(nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		// With -artifacts, go test keeps the logs.
		log := filepath.Join(c.t.ArtifactDir(), fmt.Sprintf("%s-%d.run-%d.log", c.name, n.id, len(n.runs)+1))
		run, err := process.Start(n.command("serve", n.properties()), log)
		check(c.t, err)
		n.Process = run
		n.runs = append(n.runs, run)
		c.t.Cleanup(func() {
			if c.t.Failed() && run == n.Process {
				c.t.Logf("the log of %s ends:\n%s", n.name, run.Tail())
			}
			run.Kill()
		})
	}
	for _, n := range nodes {
		n.Await(c.t, n.name+" is ready", wait.True(func() bool { return strings.Contains(n.Output(), "ready after") }))
	}
}

// store returns the URL of the object store for backups and tiered topics.
func (c *cluster) store() string {
	if c.bucket.URL != "" {
		return c.bucket.URL + "/" + c.name
	}
	return "file://" + filepath.Join(c.home, "store")
}

// brokers returns the addresses for Kafka clients.
func (c *cluster) brokers() (addresses []string) {
	for _, n := range c.nodes {
		addresses = append(addresses, n.address(clientPort))
	}
	return addresses
}

// address returns the address of a listener, such as httpPort. A node needs consecutive ports, so each test process has
// a loopback address of its own, and its tests must not be parallel.
func (n *node) address(listener int) string {
	pid := os.Getpid()
	return fmt.Sprintf("127.%d.%d.%d:%d", 1+pid>>16, byte(pid>>8), byte(pid), n.port+listener)
}

func (n *node) file(name string) string { return filepath.Join(n.dir, name) }
func (n *node) properties() string      { return n.file("server.properties") }

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	return string(text)
}

func appendLines(t *testing.T, path string, lines ...string) {
	t.Helper()
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	check(t, err)
	_, err = file.WriteString(strings.Join(lines, "\n") + "\n")
	check(t, err)
	check(t, file.Close())
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
