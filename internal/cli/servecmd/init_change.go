package servecmd

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/text/human"
)

// This file applies --replace and --remove to the files that exist, and tells the operator the next steps.

// A hostChange is the replacement or the removal of a node's host.
type hostChange struct {
	before clusterPlan
	node   plannedNode // as it was before
	// pending is why the running cluster still admits the old host, or nil.
	pending error
}

// changeHost changes the plan for --replace or --remove.
func (c *initCommand) changeHost() error {
	switch {
	case c.replace != "" && len(c.hosts) != 1:
		return command.UsageErrorf("--replace needs one node and its new host, as in `--replace 3 n5.example.com`")
	case c.remove != "" && len(c.hosts) > 0:
		return command.UsageErrorf("--remove takes one node at a time")
	}
	at, err := c.plan.find(c.replace + c.remove)
	if err != nil {
		return err
	}
	c.change = &hostChange{before: c.plan, node: c.plan.Nodes[at]}
	c.plan.Nodes = slices.Clone(c.plan.Nodes)
	if c.remove != "" {
		err = c.plan.remove(at)
	} else {
		err = c.plan.replace(at, c.hosts[0])
	}
	if err != nil {
		return err
	}
	c.denyOldHost()
	return nil
}

// readdressFiles puts the new addresses into the nodes' files and the administrator's. It writes only when all files
// can be edited.
func (c *initCommand) readdressFiles() error {
	texts := map[string][]byte{}
	for _, f := range c.files {
		at := slices.IndexFunc(c.plan.Nodes, func(n plannedNode) bool { return n.ID == f.node.ID })
		if at < 0 {
			continue
		}
		path := c.path(f.node.name(), serverFile)
		changes := readdressed(f.props, c.change.before.generated(f.node), c.plan.generated(c.plan.Nodes[at]))
		c.warnOfOldHost(path, f.props, changes)
		if len(changes) == 0 {
			continue
		}
		text, err := changes.apply(f.text, "")
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		texts[path] = []byte(strings.Replace(string(text), headline(f.node), headline(c.plan.Nodes[at]), 1))
		c.readdressed = append(c.readdressed, f.node.ID)
	}
	switch f, err := readNodeFile(c.path(adminFile)); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case slices.Contains(strings.Split(f.props[serversKey], ","), c.change.node.address(clientPort)):
		changes := propertyChanges{serversKey: new(c.plan.addresses("", clientPort))}
		if texts[c.path(adminFile)], err = changes.apply(f.text, ""); err != nil {
			return fmt.Errorf("%s: %w", c.path(adminFile), err)
		}
	}
	for path, text := range texts {
		if err := create(path, text, 0o600, true); err != nil {
			return err
		}
	}
	return nil
}

const serversKey = "bootstrap.servers"

func (c *initCommand) warnOfOldHost(path string, props map[string]string, changes propertyChanges) {
	host := c.change.node.Host
	if slices.ContainsFunc(c.plan.Nodes, func(n plannedNode) bool { return n.Host == host }) {
		return
	}
	if keys := keysWithHost(props, changes, host); len(keys) > 0 {
		c.Warn("%s still names %s in your edits of %s; change them yourself", path, host, strings.Join(keys, ", "))
	}
}

// isReplaced reports whether this run moves a node to another host.
func (c *initCommand) isReplaced(n plannedNode) bool {
	return c.replace != "" && c.change.node.ID == n.ID
}

const eraseFiles = "its properties hold the backup key"

// denialSteps returns the step that is left if the running cluster still admits the old host.
func (c *initCommand) denialSteps() []string {
	if c.change.pending == nil {
		return nil
	}
	return []string{fmt.Sprintf("The old host is still a super user, because %v. Deny it: %s init %s --deny-removed",
		c.change.pending, c.Name(), human.ShellWord(c.dir))}
}

func (c *initCommand) printSteps(steps []string) {
	fmt.Fprint(c.Out, "\nNext:\n\n")
	for i, step := range steps {
		fmt.Fprintf(c.Out, "  %d. %s\n", i+1, step)
	}
}

func (c *initCommand) printRemoval() {
	n := c.change.node
	fmt.Fprintf(c.Out, "\nNode %d is no longer in %s.\n", n.ID, c.path(planFile))
	steps := []string{
		fmt.Sprintf("If it has replicas, move them away: %s cluster drain %d --execute", c.Name(), n.ID),
		fmt.Sprintf("If it is registered, stop it, and run: %s broker unregister %d --execute", c.Name(), n.ID),
	}
	erase := fmt.Sprintf("Delete %s and its copy on %s: %s.", c.path(n.name()), n.Host, eraseFiles)
	c.printSteps(slices.Concat(steps, c.denialSteps(), []string{erase}))
}

func (c *initCommand) printReplacement() {
	old := c.change.node
	n := c.plan.Nodes[slices.IndexFunc(c.plan.Nodes, c.isReplaced)]
	if len(c.plan.controllers()) == 1 {
		c.Warn("the cluster has a single controller: copy the log directory of node %d to %s, or restore a "+
			"backup, because it may have the only copy of its data", n.ID, n.Host)
	}
	if !c.plan.isLocal() && slices.ContainsFunc(c.plan.Nodes, n.sharesMachine) {
		c.Warn("%s has another node; give node %d its own log.dirs and ottla.sql.state.dir", n.Host, n.ID)
	}
	start := fmt.Sprintf("Copy %s to %s, and start the node there", c.path(n.name()), n.Host)
	if c.plan.isLocal() {
		start = fmt.Sprintf("Run `%s serve %s`", c.Name(), human.ShellWord(c.path(n.name(), serverFile)))
	}
	steps := []string{
		fmt.Sprintf("If node %d still runs at %s, wait for `%s cluster restart-check %[1]d`, and stop it.",
			n.ID, old.address(clientPort), c.Name()),
		start + ". With an empty log directory, it copies its replicas from the other nodes.",
	}
	if slices.ContainsFunc(c.readdressed, func(id int) bool { return id != n.ID }) {
		steps = append(steps, fmt.Sprintf("The other nodes' %s has the new controller.quorum.voters. Copy it to each, "+
			"and restart them one at a time; `%s cluster health` lists the nodes that are left.", serverFile, c.Name()))
	}
	steps = append(steps, c.denialSteps()...)
	if old.Host != n.Host && !c.plan.isLocal() {
		steps = append(steps, fmt.Sprintf("Erase the node's files on %s: %s.", old.Host, eraseFiles))
	}
	c.printSteps(steps)
}
