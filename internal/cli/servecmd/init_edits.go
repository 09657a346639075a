package servecmd

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
)

// An operator sets log.retention.hours=8760 in the files of three nodes, and later adds a fourth. A file that is
// generated from the plan alone would have that broker delete records after seven days. This file finds the operator's
// edits, so that a new node's file gets them too. Messages name only keys, because a value may be a secret.

// A nodeFile is the server.properties of a node in the directory.
type nodeFile struct {
	node  plannedNode
	text  []byte
	props map[string]string
}

// edits are the differences between the nodes' files and what the plan generates for these nodes.
type edits struct {
	common   propertyChanges // the same in all files
	disputed []string        // the keys on which the files disagree
	specific []string        // the keys whose values suit only one node
}

func (p *clusterPlan) generated(n plannedNode) map[string]string {
	props, _ := config.ParseProperties(p.nodeProperties(n)) // all values are escaped
	return props
}

func (p *clusterPlan) editsIn(files []nodeFile) edits {
	edited := map[string]bool{}
	for _, f := range files {
		generated := p.generated(f.node)
		for _, props := range []map[string]string{generated, f.props} {
			for key := range props {
				edited[key] = edited[key] || !sameProperty(generated, f.props, key)
			}
		}
	}
	found := edits{common: propertyChanges{}}
	for _, key := range slices.Sorted(maps.Keys(edited)) {
		value, isSet := files[0].props[key]
		agree := !slices.ContainsFunc(files, func(f nodeFile) bool {
			return !sameProperty(files[0].props, f.props, key)
		})
		switch {
		case !edited[key]:
		case isNodeSpecific(key) && (!agree || !suitsAnyNode(key, value, p.isLocal())):
			found.specific = append(found.specific, key)
		case !agree:
			found.disputed = append(found.disputed, key)
		case isSet:
			found.common[key] = &value
		default:
			found.common[key] = nil
		}
	}
	return found
}

func sameProperty(a, b map[string]string, key string) bool {
	valueA, inA := a[key]
	valueB, inB := b[key]
	return inA == inB && strings.TrimSpace(valueA) == strings.TrimSpace(valueB)
}

// isNodeSpecific reports whether a property describes a node's identity, place, addresses, disks or certificate.
func isNodeSpecific(key string) bool {
	return isDirectoryKey(key) || isServiceListenerKey(key) || strings.Contains(key, "ssl.key") ||
		slices.Contains([]string{
			"node.id", "broker.id", "process.roles", "broker.rack", "listeners", "advertised.listeners",
			"cordoned.log.dirs",
		}, key)
}

func isDirectoryKey(key string) bool {
	return slices.Contains([]string{"log.dirs", "log.dir", "metadata.log.dir", string(config.OttlaSQLStateDir)}, key)
}

func isServiceListenerKey(key string) bool {
	return strings.HasPrefix(key, "ottla.") && strings.HasSuffix(key, ".listener")
}

// suitsAnyNode reports whether a node-specific value that all files share can be copied: it turns a service's listener
// off, or it is a directory that each machine has for itself.
func suitsAnyNode(key, value string, sharedMachine bool) bool {
	return isServiceListenerKey(key) && value == "" || isDirectoryKey(key) && value != "" && !sharedMachine
}

// readNodeFiles reads the properties of the planned nodes that have any.
func (c *initCommand) readNodeFiles() (files []nodeFile, _ error) {
	for _, n := range c.plan.Nodes {
		f, err := readNodeFile(c.path(n.name(), serverFile))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		f.node = n
		files = append(files, f)
	}
	return files, nil
}

func readNodeFile(path string) (f nodeFile, err error) {
	if f.text, err = os.ReadFile(path); err != nil {
		return f, err
	}
	if f.props, err = config.ParseProperties(f.text); err != nil {
		return f, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

// newProperties returns the properties of a node that has none yet, with the edits of the other nodes' files.
func (c *initCommand) newProperties(n plannedNode) ([]byte, error) {
	found := c.plan.editsIn(c.files)
	if slices.ContainsFunc(c.plan.Nodes, n.sharesMachine) { // two nodes cannot share a directory
		for _, key := range slices.Sorted(maps.Keys(found.common)) {
			if isDirectoryKey(key) {
				delete(found.common, key)
				found.specific = append(found.specific, key)
			}
		}
	}
	text, err := found.common.apply(c.plan.nodeProperties(n), "From the other nodes' files.")
	if err != nil {
		return nil, err
	}
	path := c.path(n.name(), serverFile)
	if len(found.common) > 0 {
		fmt.Fprintf(c.Out, "%s: has your edits of %s\n", path,
			strings.Join(slices.Sorted(maps.Keys(found.common)), ", "))
	}
	if len(found.disputed) > 0 {
		c.Warn("%s lacks the edits on which the other nodes' files disagree: %s\n"+
			"Give all files the same values before you start the node", path, strings.Join(found.disputed, ", "))
	}
	if len(found.specific) > 0 {
		c.Warn("%s lacks the edits that are specific to a node: %s\nSet this node's values before you start it",
			path, strings.Join(found.specific, ", "))
	}
	return text, c.copyNamedFiles(n, found.common)
}

// copyNamedFiles gives a new node the files that edits name in another node's directory, such as services.properties.
func (c *initCommand) copyNamedFiles(n plannedNode, changes propertyChanges) error {
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		if changes[key] == nil || isDirectoryKey(key) || key == string(config.OttlaConnectAllowedPaths) {
			continue
		}
		for _, name := range pathsIn(key, strings.TrimSpace(*changes[key])) {
			to := c.path(n.name(), name)
			if !filepath.IsLocal(name) || config.HasReference(name) || !command.IsMissing(to) {
				continue
			}
			content, err := os.ReadFile(c.path(c.files[0].node.name(), name))
			if err != nil {
				c.Warn("%s needs the file %s for %s, which could not be copied: %v", n.name(), to, key, err)
				continue
			}
			if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), create(to, content, 0o600, true)); err != nil {
				return err
			}
		}
	}
	return nil
}
