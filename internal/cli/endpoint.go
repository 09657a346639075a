package cli

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
)

// ErrDefaultAddress means that the service at a default address is, or may be, that of another cluster.
var ErrDefaultAddress = errors.New("cannot use the default address")

// Endpoint is a REST interface that a command uses in addition to the cluster.
type Endpoint struct {
	URL           string // "" for the default
	CommandConfig string // a client properties file with TLS settings and a password; "" for none
	Timeout       time.Duration
	Cluster       WithCluster // to which the service at the default address must belong; nil for any
}

// WithCluster calls f with a client of the cluster that a command is for. If there is none, it does nothing.
type WithCluster func(ctx context.Context, f func(context.Context, *kgo.Client) error) error

// endpoint returns the Endpoint at url or, if that is empty, in an environment variable.
func (c *cluster) endpoint(url, variable string) Endpoint {
	e := Endpoint{URL: cmp.Or(url, os.Getenv(variable)), Timeout: c.timeout, Cluster: c.withClient}
	if c.isSet != nil && c.isSet("command-config") { // not the file of a profile, which is for one cluster
		e.CommandConfig = c.config
	}
	return e
}

// ClusterFlags adds --bootstrap-server and --profile to a command that needs only a REST interface, and has its own
// --command-config. Such a command must work without access to the brokers, and its environment may be meant for other
// commands. So the only error of the result is an ErrDefaultAddress for a cluster that one of the two flags names.
func ClusterFlags(cmd *cobra.Command, commandConfig *string, timeout *time.Duration) WithCluster {
	c := &cluster{}
	c.selectionFlags(cmd)
	c.stderr = nil // the file need not have been written for a Kafka client
	isSet := c.isSet
	c.isSet = func(flag string) bool { return isSet(flag) || cmd.Flags().Changed(flag) }
	return func(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
		c.config = *commandConfig
		c.timeout = *timeout
		err := c.withNamed(ctx, f)
		isMismatch := errors.Is(err, ErrDefaultAddress)
		byFlag := c.changed("bootstrap-server") || c.changed("profile")
		switch {
		case isMismatch && byFlag:
			return err
		case isMismatch:
			warning(cmd.ErrOrStderr(), "%v", err)
		case err != nil && byFlag:
			warning(cmd.ErrOrStderr(), "using the default address without checking its cluster: %v", err)
		}
		return nil
	}
}

// withNamed calls f if a flag, a variable, a profile or a file names a cluster. Unlike withClient, it spends no time
// on diagnosing an error.
func (c *cluster) withNamed(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
	file, err := c.resolve()
	if err != nil || !file.named {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	client, err := c.client()
	if err != nil {
		return err
	}
	defer client.Close()
	return f(ctx, client)
}
