package servecmd

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/human"
)

// A cluster that has started with one node has one controller, whose disk holds the only copy of the metadata. When --add
// gives that cluster its third node, this file makes the second and third node controllers too. Only the files change: a
// controller that controller.quorum.voters lists joins the running quorum, and becomes a voter once it has caught up.

const votersKey = string(config.ControllerQuorumVoters)

// growQuorum gives the plan three controllers if it has the nodes for them.
func (c *initCommand) growQuorum() {
	if len(c.plan.controllers()) > 1 {
		return
	}
	if len(c.plan.Nodes) < plannedControllers {
		c.Warn("until it has a third node, the cluster keeps its single controller, so it stops if node 1 fails, and " +
			"must be restored from a backup if node 1 loses its disk")
		return
	}
	before := c.plan
	grown := c.plan
	grown.Grown = true
	grown.Nodes = slices.Clone(grown.Nodes)
	for i := range plannedControllers {
		grown.Nodes[i].Controller = true
	}
	for _, f := range c.files {
		// A file has the new voters already if an earlier run has failed before it could write the plan.
		voters := strings.TrimSpace(f.props[votersKey])
		if voters != before.generated(f.node)[votersKey] && voters != grown.generated(f.node)[votersKey] {
			c.Warn("you have edited %s in %s, so the controllers stay as they are", votersKey, f.node.name())
			return
		}
	}
	c.plan = grown
	c.beforeGrowth = &before
}

// growFiles puts the new controllers into the files that exist. It writes only when all files can be edited.
func (c *initCommand) growFiles() error {
	texts := map[string][]byte{}
	for _, f := range c.files {
		at := slices.IndexFunc(c.plan.Nodes, func(n plannedNode) bool { return n.ID == f.node.ID })
		changes := extended(f.props, c.beforeGrowth.generated(f.node), c.plan.generated(c.plan.Nodes[at]))
		path := c.path(f.node.name(), serverFile)
		text, err := changes.apply(f.text, "For the controller.")
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		texts[path] = text
		c.readdressed = append(c.readdressed, f.node.ID)
	}
	for path, text := range texts {
		if err := create(path, text, 0o600, true); err != nil {
			return err
		}
	}
	return nil
}

// extended returns the changes that append to a file's lists the items which after has and before lacks. Both are
// generated.
func extended(file, before, after map[string]string) propertyChanges {
	changes := propertyChanges{}
	for key, value := range file {
		known := strings.Split(strings.ReplaceAll(before[key]+","+value, " ", ""), ",")
		for item := range strings.SplitSeq(after[key], ",") {
			if before[key] != after[key] && !slices.Contains(known, item) {
				value = strings.TrimSpace(value) + "," + item
				changes[key] = &value
			}
		}
	}
	return changes
}

func (c *initCommand) printGrowth() {
	var ids []int32
	for _, n := range c.plan.controllers() {
		ids = append(ids, int32(n.ID))
	}
	fmt.Fprintf(c.Out, "\nNodes %s are the controllers, and must reach each other's controller ports. A new "+
		"controller joins the quorum when it starts; `%s cluster voter list` shows the voters.\n",
		human.IDs(ids), c.Name())
	if len(c.readdressed) == 0 {
		return
	}
	// Node 1 goes last, because the cluster can do without it only once the other two controllers are voters.
	var names []string
	for _, id := range slices.Concat(c.readdressed[1:], c.readdressed[:1]) {
		names = append(names, plannedNode{ID: id}.name())
	}
	fmt.Fprintf(c.Out, "Once the new nodes run, copy the changed %s to each of these nodes, and restart them one at a "+
		"time, in this order: %s. A broker that becomes a controller must run this release.\n",
		serverFile, strings.Join(names, ", "))
}

// recordOnlyController puts a membership record into the directory of a cluster's only controller, after --add or
// --replace. That cluster has most likely run, so a host that gets a fresh copy of the directory must not form another.
// A node on this machine runs in the directory, and writes the record itself.
func (c *initCommand) recordOnlyController() error {
	controllers := c.plan.controllers()
	n := controllers[0]
	if len(controllers) > 1 || c.plan.isLocal() || !c.add && !c.isReplaced(n) {
		return nil
	}
	f, err := readNodeFile(c.path(n.name(), serverFile))
	if err != nil {
		return err
	}
	path := c.path(n.name(), membershipFile(n.ID, f.props[string(config.OttlaBackupKey)]))
	if !command.IsMissing(path) {
		return nil
	}
	return create(path, nil, 0o600, false)
}
