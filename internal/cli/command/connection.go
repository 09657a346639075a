package command

import (
	"maps"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Connection holds the flags with which a command selects a cluster.
type Connection struct {
	cluster *Cluster
	cmd     *cobra.Command
	files   []string
}

// ConnectionFlags adds the connection flags to cmd.
func ConnectionFlags(cmd *cobra.Command) *Connection {
	c := &Connection{cluster: new(Cluster), cmd: cmd}
	c.cluster.AddFlags(cmd)
	return c
}

// Connection returns the Connection for the subcommands of cmd, which already has the flags of c.
func (c *Cluster) Connection(cmd *cobra.Command) *Connection {
	return &Connection{cluster: c, cmd: cmd}
}

// Apply sets bootstrap.servers and the security properties in props, each with the prefix. If props
// already has servers, only the command line overrides them: an environment variable or the default
// profile must not redirect a service that has its own file.
func (c *Connection) Apply(props map[string]string, prefix string) error {
	changed := c.cmd.Flags().Changed
	key := prefix + "bootstrap.servers"
	if own := props[key]; own != "" && !changed("profile") {
		if !changed("bootstrap-server") {
			c.cluster.Servers = own
		}
		if !changed("command-config") {
			c.cluster.Config = ""
		}
		c.cluster.isSet = nil
	}
	file, err := c.cluster.Resolve()
	if err != nil {
		return err
	}
	c.files = file.files
	if props[key] != c.cluster.Servers {
		seeds, err := SeedBrokers(c.cluster.Servers)
		if err != nil {
			return err
		}
		props[key] = strings.Join(seeds, ",")
	}
	_, own := props[prefix+"security.protocol"]
	if file.Props == nil ||
		own && !changed("command-config") && !changed("profile") && c.cluster.override("security.protocol") == "" ||
		c.cluster.Config == "" && file.Props["security.protocol"] == "" {
		return nil
	}
	maps.DeleteFunc(props, func(name, _ string) bool {
		rest, ok := strings.CutPrefix(name, prefix)
		return ok && isSecurityProperty(rest)
	})
	for name, value := range file.Props {
		if isSecurityProperty(name) {
			props[prefix+name] = value
		}
	}
	return nil
}

// Files returns the client properties file that Apply has read, if any, and the files that its
// references have read.
func (c *Connection) Files() []string { return c.files }

// Client returns a client of the cluster that can read the largest records. It connects on its first
// request.
func (c *Connection) Client(opts ...kgo.Opt) (*kgo.Client, error) {
	return c.cluster.Client(append([]kgo.Opt{kgo.BrokerMaxReadBytes(2 * MaxRequestBytes)}, opts...)...)
}

// Endpoint returns the Endpoint of the service that has the environment variable. url is the value of the command's flag.
func (c *Connection) Endpoint(url, variable string) Endpoint {
	return c.cluster.Endpoint(url, variable)
}

// Timeout returns the value of --timeout.
func (c *Connection) Timeout() time.Duration { return c.cluster.Timeout }

// Explain adds the likely cause and a fix to connection and authentication errors.
func (c *Connection) Explain(err error) error { return c.cluster.Explain(err) }
