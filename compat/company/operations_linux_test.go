package company_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/test/testbed"
)

// This file has the procedures of the manual.

// standbyName is the NAME in `ottla standby` commands.
const standbyName = "dr"

// upgrade follows docs/users/cluster.md, and adds properties to each node as it gets the new program. It calls mixed,
// unless that is nil, when the first node and when the first two nodes are upgraded.
func (c *cluster) upgrade(mixed func(upgraded int), properties ...string) {
	c.t.Helper()
	c.upgradeCommands()
	for i, n := range c.nodes {
		if i > 0 && mixed != nil {
			mixed(i)
		}
		c.upgradeNode(n, properties...)
	}
	c.raiseFeatures()
}

// upgradeCommands gives the operator the program of this tree. No command may run at the same time.
func (c *cluster) upgradeCommands() {
	c.t.Helper()
	c.program = testbed.Ottla(c.t)
}

func (c *cluster) upgradeNode(n *node, properties ...string) {
	c.t.Helper()
	c.replaceNode(n, testbed.Ottla(c.t), properties...)
}

// replaceNode restarts a node with another program. It returns when the node has caught up, so that the next node could
// stop.
func (c *cluster) replaceNode(n *node, program string, properties ...string) {
	c.t.Helper()
	c.await("", "cluster", "restart-check", strconv.Itoa(n.id))
	testbed.Stop(c.t, n.Process)
	check(c.t, n.Wait())
	n.program = program
	appendLines(c.t, n.properties(), properties...)
	c.start(n)
	c.await("", "cluster", "restart-check", strconv.Itoa(n.id%len(c.nodes)+1))
}

func (c *cluster) raiseFeatures() {
	c.t.Helper()
	levels, err := decodeRows[struct {
		Feature    string
		Level, Max int
	}](c.run("cluster", "feature", "list", "-o", "json"))
	check(c.t, err)
	for _, f := range levels {
		if f.Level < f.Max {
			c.run("cluster", "feature", "set", fmt.Sprintf("%s=%d", f.Feature, f.Max), "--execute")
		}
	}
}

// backUpAndRestore takes a backup, loses the disks of all nodes, and follows docs/users/backup.md. A node keeps only its
// properties and certificates.
func (c *cluster) backUpAndRestore() {
	c.t.Helper()
	c.run("backup")
	for _, n := range c.nodes {
		n.Kill()
	}
	for _, n := range c.nodes {
		entries, err := os.ReadDir(n.dir)
		check(c.t, err)
		for _, entry := range entries {
			if !slices.Contains([]string{".properties", ".pem"}, filepath.Ext(entry.Name())) {
				check(c.t, os.RemoveAll(n.file(entry.Name())))
			}
		}
		testbed.Run(c.t, n.command("restore", c.store(), "--config", n.properties(), "--execute"))
	}
	c.start(c.nodes...)
}

// startStandby starts a second cluster with its own CA, passwords and store, and makes it a standby of c. It runs the
// release of c's first node.
func (c *cluster) startStandby(properties []string) *cluster {
	c.t.Helper()
	standby := &cluster{t: c.t, name: "west", bucket: c.bucket, program: c.nodes[0].program}
	standby.prepare(standbyPorts, properties)
	standby.giveServicesALogin()
	standby.start(standby.nodes...)
	standby.run("standby", "create", standbyName, "--execute", "--source", strings.Join(c.brokers(), ","),
		"--source-config", c.settings(admin))
	return standby
}

// switchOver promotes the standby, and makes c its standby. The applications must have stopped.
func (c *cluster) switchOver(standby *cluster) {
	c.t.Helper()
	standby.copyUsers(c)
	standby.run("standby", "promote", standbyName, "--execute",
		"--source-config", c.settings(admin), "--reverse-config", standby.settings(admin))
}

// copyUsers gives the source's applications a login, because a standby copies no passwords. It adds no ACLs, so that
// the applications depend on the copied ACLs.
func (c *cluster) copyUsers(source *cluster) {
	c.t.Helper()
	files, err := filepath.Glob(source.settings("*"))
	check(c.t, err)
	for _, file := range files {
		user := strings.TrimSuffix(filepath.Base(file), ".properties")
		if _, err := os.Stat(c.settings(user)); err == nil {
			continue
		}
		create := c.command("user", "create", user, "--mechanism", "SCRAM-SHA-512")
		create.Stdin = strings.NewReader(source.password(user))
		testbed.Run(c.t, create)
		c.createApp(user, "--new-password") // writes the settings
	}
}
