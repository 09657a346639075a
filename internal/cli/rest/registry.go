package rest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/sql"
)

// RegistryFlags adds the flags that select a schema registry to cmd, and returns its client.
func RegistryFlags(cmd *cobra.Command) *Client {
	c := RegistryClient(command.Endpoint{})
	flags := cmd.Flags()
	// The variable is not the flag's default, because the help would print a password in it.
	flags.Func("registry",
		"`URL` of the schema registry (default: the profile's or the cluster's; environment: "+
			serviceaddr.RegistryURLEnv+")",
		func(url string) error {
			c.URL = url
			return nil
		})
	c.clusterFlags(cmd)
	flags.DurationVar(&c.Timeout, "timeout", registryTimeout, "maximum `time` for a request")
	return c
}

const registryTimeout = 30 * time.Second

// RegistryClient returns a client of the schema registry at e. It sends nothing yet.
func RegistryClient(e command.Endpoint) *Client {
	return Peer{
		Name:     "schema registry",
		service:  "registry",
		Address:  serviceaddr.DefaultRegistry,
		flag:     "--registry",
		variable: serviceaddr.RegistryURLEnv,
		start:    "ottla registry serve",
		isShared: lacksRegistry,
		clusterID: func(ctx context.Context, call restclient.Call) (string, error) {
			return restclient.Registry{Call: call}.ClusterID(ctx)
		},
	}.Client(e)
}

// GetSchema is a lookup.Registry. It marks each error as temporary, unless the registry has rejected the request.
func (c *Client) GetSchema(ctx context.Context, path string, into any) error {
	err := c.Registry().Call.Get(ctx, path, into)
	if err != nil && !lookup.Rejected(restclient.Status(err)) {
		return decode.Unavailable(err)
	}
	return err
}

// OpenRegistry checks that a registry responds, and returns its schemas.
func OpenRegistry(ctx context.Context, e command.Endpoint) (decode.Registry, error) {
	c := RegistryClient(e)
	if _, err := c.Registry().Types(ctx); err != nil {
		return nil, err
	}
	return lookup.Registry(c.GetSchema).Codecs(ctx), nil
}

// LazyRegistry connects to the registry when a record needs it. If a registry that was named is unavailable, or the
// default one is of another cluster, the error is temporary. Otherwise such a record may just be binary data.
func LazyRegistry(ctx context.Context, e command.Endpoint) decode.Registry {
	var mu sync.Mutex
	var registry decode.Registry
	var err error
	var tried time.Time
	isNamed := sync.OnceValue(func() bool { return len(e.NamedURLs()) > 0 })
	return func(request decode.Lookup) (*decode.Codec, error) {
		mu.Lock()
		defer mu.Unlock()
		if registry == nil && time.Since(tried) > registryRetryAfter {
			registry, err = OpenRegistry(ctx, e)
			tried = time.Now()
		}
		switch {
		case registry != nil:
			return registry(request)
		case isNamed(), ctx.Err() != nil, errors.Is(err, command.ErrDefaultAddress),
			errors.Is(err, command.ErrReportedAddress):
			return nil, decode.Unavailable(err)
		}
		return nil, sql.NoRegistry(err)
	}
}

// NodeRegistry is the LazyRegistry of a SQL runner inside a node, which has no flags and no profile.
func NodeRegistry(ctx context.Context, url, clientFile string) decode.Registry {
	return LazyRegistry(ctx, command.Endpoint{URL: url, CommandConfig: clientFile, Timeout: 15 * time.Second})
}

// registryRetryAfter is the time between attempts to connect to the registry.
const registryRetryAfter = 5 * time.Second
