package servecmd

import (
	"cmp"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
)

// This file decides which nodes `ottla init` prepares, and their ports and directories. It does no I/O.

// A clusterPlan is all that the nodes' files are generated from. It is stored, so that a node that is added later gets
// the same settings and secrets.
type clusterPlan struct {
	Version int           `json:"version"`
	Profile string        `json:"profile"`
	Nodes   []plannedNode `json:"nodes"`
	planOptions

	AdminCredential string `json:"admin_credential"` // as in ottla.initial.users
	BackupKey       string `json:"backup_key"`
	// Roles stays false in a stored plan that lacks it, so that a node that is added later agrees with the others.
	Roles bool `json:"roles,omitempty"`
	// Grown means that the cluster has started with one controller, and has got the other two from --add.
	Grown bool `json:"grown,omitempty"`

	// ScraperCredential is as in ottla.initial.users. It is "" in a stored plan that lacks it.
	ScraperCredential string `json:"scraper_credential,omitempty"`
	// Denied has the entries of ottla.ssl.denied.certificates for the hosts that were removed or replaced, and for
	// the CAs that were replaced.
	Denied []string `json:"denied,omitempty"`

	CAReplacement caReplacement `json:"ca_replacement,omitzero"`

	Names   []string `json:"names,omitempty"`   // further names in all certificates
	Removed []int    `json:"removed,omitempty"` // the IDs of removed nodes
}

const (
	planVersion = 1
	// planVersionWithGaps marks a plan with removed nodes. The number of its nodes does not give a new node's ID.
	planVersionWithGaps = 2
)

// planOptions are the flags that apply to all nodes.
type planOptions struct {
	DataDir string            `json:"data_dir,omitempty"`
	Store   string            `json:"store,omitempty"`
	Set     map[string]string `json:"set,omitempty"`
}

type plannedNode struct {
	ID         int    `json:"id"`
	Host       string `json:"host"`
	Port       int    `json:"port"` // for Kafka clients; the other ports follow from it
	Controller bool   `json:"controller"`

	Names []string `json:"names,omitempty"` // further names in its certificate
}

// A portUse is one of the listeners of a node.
type portUse int

const (
	clientPort portUse = iota
	controllerPort
	internalPort
	httpPort
	registryPort
	connectPort
	icebergPort
	postgresPort
	restPort

	portsPerNode = iota
)

const (
	usualPort = 9092
	// portStep separates the nodes of one machine whose ports the user has not chosen.
	portStep = 10
	// plannedControllers is the size of the quorum, which then survives the loss of one node.
	plannedControllers = 3
	// packageDataDir is the log directory of the Debian package.
	packageDataDir = "/var/lib/ottla"
)

// ports returns the usual ports or, for a node with another client port, that port and the next eight.
func (n plannedNode) ports() []int {
	ports := []int{
		clientPort: usualPort, controllerPort: 9093, internalPort: 9094,
		httpPort: 8080, registryPort: 8081, connectPort: 8083, icebergPort: 8181, postgresPort: 5433, restPort: 8082,
	}
	if n.Port != usualPort {
		for use := range ports {
			ports[use] = n.Port + use
		}
	}
	return ports
}

func (n plannedNode) name() string { return "node-" + strconv.Itoa(n.ID) }

// address is where others reach a listener.
func (n plannedNode) address(use portUse) string {
	return net.JoinHostPort(n.Host, strconv.Itoa(n.ports()[use]))
}

// socket is where the node binds a listener. It cannot rely on its host for that: Debian resolves a machine's own name
// to 127.0.1.1, and the public address of a cloud machine is on none of its interfaces.
func (n plannedNode) socket(use portUse) string {
	switch {
	case admin.IsLoopback(n.Host):
	case strings.Contains(n.Host, ":"):
		n.Host = "::"
	default:
		n.Host = "0.0.0.0"
	}
	return n.address(use)
}

// collides reports whether two nodes would bind the same port of the same address.
func (n plannedNode) collides(other plannedNode) bool {
	isLocalhost := func(host string) bool { return host == "localhost" || host == "127.0.0.1" }
	sameHost := n.Host == other.Host || isLocalhost(n.Host) && isLocalhost(other.Host)
	isTaken := func(port int) bool { return slices.Contains(other.ports(), port) }
	return sameHost && slices.ContainsFunc(n.ports(), isTaken)
}

func (n plannedNode) sharesMachine(other plannedNode) bool {
	return n.ID != other.ID && n.Host == other.Host
}

// parseNode parses HOST or HOST:PORT. The port of the result is 0 if there is none.
func parseNode(text string) (plannedNode, error) {
	const maxPort = 1<<16 - portsPerNode
	n := plannedNode{Host: strings.Trim(text, "[]")}
	if host, port, err := net.SplitHostPort(text); err == nil {
		n.Host = host
		if n.Port, err = strconv.Atoi(port); err != nil || n.Port < 1 || n.Port > maxPort {
			return n, command.UsageErrorf("invalid host %q: expected HOST, or HOST:PORT with a port from 1 to %d",
				text, maxPort)
		}
	}
	n.Host = strings.ToLower(n.Host)
	// The last label of a name has a letter, so that 10.0.0.256 is an error.
	isName := regexp.MustCompile(`^([a-z0-9][a-z0-9-]*\.)*([0-9][0-9-]*)?[a-z][a-z0-9-]*$`).MatchString(n.Host)
	switch ip, err := netip.ParseAddr(n.Host); {
	case err == nil && !ip.IsUnspecified() && ip.Zone() == "":
		n.Host = ip.String()
	case !isName:
		return n, command.UsageErrorf(
			"invalid host %q: expected the DNS name or the IP address at which clients and the "+
				"other nodes reach one node", text)
	}
	return n, nil
}

// withNodes returns nodes with a broker for each of the hosts appended, numbered from firstID.
func withNodes(nodes []plannedNode, hosts []string, firstID int) ([]plannedNode, error) {
	nodes = slices.Clone(nodes)
	for i, text := range hosts {
		n, err := parseNode(text)
		if err != nil {
			return nil, err
		}
		if len(nodes) > 0 && admin.IsLoopback(n.Host) != admin.IsLoopback(nodes[0].Host) {
			return nil, command.UsageErrorf(
				"%s and %s cannot be in one cluster: other machines cannot reach a loopback address",
				nodes[0].Host, n.Host)
		}
		// A loopback host is repeated to try a cluster out. Any other repeated host is more likely a typing error.
		mayMove := n.Port == 0 && admin.IsLoopback(n.Host)
		n.Port = cmp.Or(n.Port, usualPort)
		for mayMove && slices.ContainsFunc(nodes, n.collides) {
			n.Port += portStep
		}
		if at := slices.IndexFunc(nodes, n.collides); at >= 0 {
			return nil, command.UsageErrorf(
				"%s would use the ports of node %d at %s; for several nodes on one machine, "+
					"specify HOST:PORT with ports that are at least %d apart",
				text, nodes[at].ID, nodes[at].address(clientPort), portsPerNode)
		}
		n.ID = firstID + i
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// firstNodes returns the nodes of a new cluster.
func firstNodes(hosts []string) ([]plannedNode, error) {
	nodes, err := withNodes(nil, hosts, 1)
	if err != nil {
		return nil, err
	}
	if len(nodes) == 2 { // also the result of three hosts without the directory
		return nil, command.UsageErrorf(
			"a cluster of two nodes stops when either fails: specify the directory, and then " +
				"one host or at least three")
	}
	for i := range nodes {
		nodes[i].Controller = i < plannedControllers
	}
	return nodes, nil
}

func (p *clusterPlan) controllers() []plannedNode {
	return slices.DeleteFunc(slices.Clone(p.Nodes), func(n plannedNode) bool { return !n.Controller })
}

// hasAdded reports whether a HOST or HOST:PORT is a node that --add may have added, so that --add can be repeated.
func (p *clusterPlan) hasAdded(host string) bool {
	n, err := parseNode(host)
	return err == nil && slices.ContainsFunc(p.Nodes, func(known plannedNode) bool {
		isAdded := !known.Controller || p.Grown && known.ID != p.Nodes[0].ID
		return isAdded && known.Host == n.Host && known.Port == cmp.Or(n.Port, usualPort)
	})
}

// isLocal reports whether the nodes run on this machine.
func (p *clusterPlan) isLocal() bool { return admin.IsLoopback(p.Nodes[0].Host) }

// directories returns a node's log directory and, if the default would be shared with another node, the directory for
// the state of its views. A relative path starts at the node's own directory.
func (p *clusterPlan) directories(n plannedNode) (data, sqlState string) {
	data = cmp.Or(p.DataDir, packageDataDir)
	if p.isLocal() {
		data = cmp.Or(p.DataDir, "data")
	}
	machineHasNode := slices.ContainsFunc(p.Nodes, func(other plannedNode) bool {
		return other.ID < n.ID && (other.Host == n.Host || p.isLocal())
	})
	switch {
	case filepath.IsLocal(data):
	case machineHasNode:
		data += "-" + strconv.Itoa(n.ID)
	default:
		return data, ""
	}
	return data, data + "-sql"
}

// addresses lists a listener of all nodes, each address with the prefix.
func (p *clusterPlan) addresses(prefix string, use portUse) string {
	var all []string
	for _, n := range p.Nodes {
		all = append(all, prefix+n.address(use))
	}
	return strings.Join(all, ",")
}

// serviceURLs returns the URLs of the service "registry" or "connect". It returns "" if --set may have moved the
// service or turned it off, so that commands ask the cluster instead.
func (p *clusterPlan) serviceURLs(service string, use portUse) string {
	if p.Set["ottla.services.enable"]+p.Set["ottla."+service+".enable"]+p.Set["ottla."+service+".listener"] != "" {
		return ""
	}
	return p.addresses("https://", use)
}
