package servecmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
)

// This file changes the hosts in a plan: it replaces and removes them, and adds names to their certificates. It does no
// I/O.

// find returns the index of the node with an ID, a directory's name, a HOST or a HOST:PORT.
func (p *clusterPlan) find(text string) (int, error) {
	wanted, err := parseNode(text)
	var found []int
	var all []string
	for i, n := range p.Nodes {
		isAt := err == nil && n.Host == wanted.Host && n.Port == cmp.Or(wanted.Port, n.Port)
		if isAt || text == strconv.Itoa(n.ID) || text == n.name() {
			found = append(found, i)
		}
		all = append(all, fmt.Sprintf("%d at %s", n.ID, n.address(clientPort)))
	}
	if len(found) != 1 {
		return 0, command.UsageErrorf("%q does not identify one node; specify the ID of one of these: %s",
			text, strings.Join(all, ", "))
	}
	return found[0], nil
}

// nextID never returns the ID of a removed node, which the cluster may still have registered.
func (p *clusterPlan) nextID() int {
	return slices.Max(append([]int{p.Nodes[len(p.Nodes)-1].ID}, p.Removed...)) + 1
}

// add appends a broker for each host that the plan does not have yet.
func (p *clusterPlan) add(hosts []string) error {
	nodes, err := withNodes(p.Nodes, slices.DeleteFunc(slices.Clone(hosts), p.hasAdded), p.nextID())
	if err == nil {
		p.Nodes = nodes
	}
	return err
}

// replace moves the node at an index to another host. The node keeps its ID, and with it its replicas and its vote.
func (p *clusterPlan) replace(at int, host string) error {
	others := slices.Delete(slices.Clone(p.Nodes), at, at+1)
	nodes, err := withNodes(others, []string{host}, 0)
	if err != nil {
		return err
	}
	moved := nodes[len(others)]
	if admin.IsLoopback(moved.Host) != p.isLocal() {
		return command.UsageErrorf("a cluster cannot move between a loopback address and another host, " +
			"because its directories differ; prepare a new cluster, and restore a backup there")
	}
	p.Nodes[at].Host = moved.Host
	p.Nodes[at].Port = moved.Port
	return nil
}

// remove drops the broker at an index.
func (p *clusterPlan) remove(at int) error {
	n := p.Nodes[at]
	if n.Controller {
		return command.UsageErrorf("node %d is a controller, which the cluster cannot do without\n"+
			"Move it to another host with `--replace %[1]d HOST`. To shrink the cluster, first remove a node that is "+
			"only a broker, and then move node %[1]d to that host", n.ID)
	}
	p.Nodes = slices.Delete(p.Nodes, at, at+1)
	p.Removed = append(p.Removed, n.ID)
	p.Version = planVersionWithGaps
	return nil
}

// rename changes the further names in the certificates of some nodes or, without any, of all present and future nodes.
func (p *clusterPlan) rename(nodes, add, remove []string) (err error) {
	if add, err = parseNames(add); err != nil {
		return err
	}
	if remove, err = parseNames(remove); err != nil {
		return err
	}
	var lists []*[]string
	for _, text := range nodes {
		at, err := p.find(text)
		if err != nil {
			return err
		}
		lists = append(lists, &p.Nodes[at].Names)
	}
	gaining := lists
	if len(nodes) == 0 {
		gaining = []*[]string{&p.Names}
		lists = []*[]string{&p.Names}
		for i := range p.Nodes {
			lists = append(lists, &p.Nodes[i].Names)
		}
	}
	for _, name := range remove {
		if !slices.ContainsFunc(lists, func(list *[]string) bool { return slices.Contains(*list, name) }) {
			return command.UsageErrorf("--remove-name: --add-name has not added %s for these nodes", name)
		}
	}
	for _, list := range lists {
		*list = slices.DeleteFunc(*list, func(name string) bool { return slices.Contains(remove, name) })
	}
	for _, list := range gaining {
		*list = slices.Compact(slices.Sorted(slices.Values(slices.Concat(*list, add))))
	}
	return nil
}

func parseNames(texts []string) (names []string, _ error) {
	for _, text := range texts {
		domain, isWildcard := strings.CutPrefix(text, "*.")
		n, err := parseNode(domain)
		if err != nil || n.Port != 0 {
			return nil, command.UsageErrorf("invalid name %q: expected a DNS name or an IP address, without a port",
				text)
		}
		if isWildcard {
			n.Host = "*." + n.Host
		}
		names = append(names, n.Host)
	}
	return names, nil
}

// certificateNames also has the loopback address, for commands and tunnels on the node's own machine.
func (p *clusterPlan) certificateNames(n plannedNode) (names []string) {
	for _, name := range slices.Concat([]string{n.Host}, p.Names, n.Names, []string{"localhost", "127.0.0.1"}) {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// readdressed returns the changes that take a file's properties from before's addresses to after's addresses, which
// are both generated. In a list that the operator has edited, such as listeners, it replaces the generated items.
func readdressed(file, before, after map[string]string) propertyChanges {
	changes := propertyChanges{}
	for key, value := range file {
		old := strings.Split(before[key], ",")
		current := strings.Split(after[key], ",")
		if isDirectoryKey(key) || len(old) != len(current) { // a node that moves with its disk must find its data
			continue
		}
		items := strings.Split(value, ",")
		for i, item := range items {
			if at := slices.Index(old, strings.TrimSpace(item)); at >= 0 && old[at] != current[at] {
				items[i] = current[at]
			}
		}
		if changed := strings.Join(items, ","); changed != value {
			changes[key] = &changed
		}
	}
	return changes
}

// keysWithHost returns the properties that name a host, unless they are about to change.
func keysWithHost(props map[string]string, changes propertyChanges, host string) (keys []string) {
	for _, key := range slices.Sorted(maps.Keys(props)) {
		value := props[key]
		if changes[key] != nil {
			value = *changes[key]
		}
		words := strings.FieldsFunc(strings.ToLower(value), func(r rune) bool {
			return strings.ContainsRune(" ,/@:", r)
		})
		if slices.Contains(words, host) || strings.Contains(value, "["+host+"]") {
			keys = append(keys, key)
		}
	}
	return keys
}
