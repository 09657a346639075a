package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

// maxDrops is how many closed connections in a row a service puts down to a broker that stops. A listener with another
// security protocol closes all of them.
const maxDrops = 3

// Reach checks that the cluster accepts a client with the given properties, so that a wrong address
// or password is reported as it is by other commands. It waits up to --timeout for a broker that is
// still starting, or restarts meanwhile. It returns the cluster's log directories on this machine.
func (f *Flags) Reach(ctx context.Context, h command.Host, props host.Properties) (logDirs []string, err error) {
	opts, err := client.Options(props, vfs.OS())
	if err != nil {
		return nil, err
	}
	opts = append(opts, kgo.SeedBrokers(client.Servers(props["bootstrap.servers"])...), kgo.ClientID("ottla-cli"))
	f.kafka = opts
	cl, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, f.Timeout())
	defer cancel()
	drops := 0
	for attempt := range retry.Every(200 * time.Millisecond).Loop(ctx) {
		if err = cl.Ping(ctx); err == nil {
			return localLogDirs(ctx, cl), nil
		}
		op, isNetwork := errors.AsType[*net.OpError](err)
		switch {
		case isNetwork && op.Op == "dial":
			drops = 0
		case errclass.Disconnected(err) && drops < maxDrops:
			drops++
		default:
			return nil, f.Explain(err)
		}
		if attempt.Number == 1 && drops == 0 {
			fmt.Fprintf(h.Err, "waiting up to %v for %s\n", f.Timeout(), props["bootstrap.servers"])
		}
	}
	return nil, f.Explain(err)
}

// Endpoint is that of the connection flags, for the cluster that Reach has checked. The flags alone lack the
// credentials in the service's own file.
func (f *Flags) Endpoint(url, variable string) command.Endpoint {
	e := f.Connection.Endpoint(url, variable)
	e.Cluster = func(ctx context.Context, use func(context.Context, *kgo.Client) error) error {
		cl, err := kgo.NewClient(f.kafka...)
		if err != nil {
			return err
		}
		defer cl.Close()
		ctx, cancel := context.WithTimeout(ctx, f.Timeout())
		defer cancel()
		return use(ctx, cl)
	}
	e.Locate = e.Cluster.Locate
	return e
}

// localLogDirs returns the log directories that the brokers report and that exist on this machine.
// Brokers report them only to a principal with DESCRIBE on the cluster.
func localLogDirs(ctx context.Context, cl *kgo.Client) (dirs []string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	metadata := kmsg.NewPtrMetadataRequest()
	metadata.Topics = []kmsg.MetadataRequestTopic{}
	cluster, err := metadata.RequestWith(ctx, cl)
	if err != nil {
		return nil
	}
	responses := make(chan []kmsg.DescribeLogDirsResponseDir, len(cluster.Brokers))
	for _, b := range cluster.Brokers {
		go func() {
			req := kmsg.NewPtrDescribeLogDirsRequest()
			req.Topics = []kmsg.DescribeLogDirsRequestTopic{}
			var found []kmsg.DescribeLogDirsResponseDir
			if resp, err := req.RequestWith(ctx, cl.Broker(int(b.NodeID))); err == nil {
				found = resp.Dirs
			}
			responses <- found
		}()
	}
	for range cluster.Brokers {
		for _, d := range <-responses {
			if _, err := os.Stat(filepath.Join(d.Dir, "meta.properties")); err == nil {
				dirs = append(dirs, d.Dir)
			}
		}
	}
	return dirs
}
