package command

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// startGrace is how long a command retries a refused connection to its only bootstrap server. A
	// node refuses connections while it starts, and scripts run commands right after starting one. The
	// full timeout would be too long a wait for the news that no node is running.
	startGrace = time.Second
	// redialPause is the time between those attempts.
	redialPause = 10 * time.Millisecond
	// shareOfTimeout limits a wait for the bootstrap servers, so that time is left to report their errors.
	shareOfTimeout = 4
)

// dialKey is the key of Host.Dial in the context of the root command, where the connection flags find it.
type dialKey struct{}

// WithDial returns the context for a root command whose clients connect through dial, which may be nil.
func WithDial(ctx context.Context, dial client.Dial) context.Context {
	return context.WithValue(ctx, dialKey{}, dial)
}

func dialOf(ctx context.Context) client.Dial {
	if ctx == nil { // the command is run without RunContext
		return nil
	}
	dial, _ := ctx.Value(dialKey{}).(client.Dial)
	return dial
}

// hostDial returns Host.Dial.
func (c *Cluster) hostDial() client.Dial {
	if c.Network == nil {
		return nil
	}
	return c.Network()
}

// dialer returns the dial function of a client with the given bootstrap servers.
func (c *Cluster) dialer(file *ClientConfig, seeds []string) client.Dial {
	dial := file.dial
	if dial == nil {
		dial = c.hostDial()
	}
	if dial == nil {
		dial = (&net.Dialer{Timeout: c.Timeout}).DialContext
	}
	if len(seeds) != 1 { // the client tries the next one
		return dial
	}
	return retryRefused(dial, seeds[0], time.Now().Add(min(startGrace, c.Timeout/shareOfTimeout)))
}

// retryRefused returns a dial function that retries refused connections to one address until a
// given time.
func retryRefused(dial client.Dial, seed string, until time.Time) client.Dial {
	return func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		isStarting := func(err error) bool { return addr == seed && errors.Is(err, syscall.ECONNREFUSED) }
		err = retry.Every(redialPause).Within(time.Until(until)).Do(ctx, isStarting, func() error {
			conn, err = dial(ctx, network, addr)
			return err
		})
		return conn, err
	}
}

// ConnectAs returns a client without the command's own login, and without the hooks that explain its failures.
func (c *Cluster) ConnectAs(file *ClientConfig, mechanism sasl.Mechanism) (*kgo.Client, error) {
	seeds, err := SeedBrokers(c.Servers)
	if err != nil {
		return nil, err
	}
	failover := client.NewFailover(seeds, c.dialer(file, seeds))
	return kgo.NewClient(
		kgo.SeedBrokers(failover.Live(c.Timeout/shareOfTimeout)...),
		kgo.ClientID("ottla-password-check"),
		kgo.Dialer(failover.Dial),
		kgo.SASL(mechanism),
		kgo.RetryTimeout(c.Timeout),
		kgo.MetadataMinAge(10*time.Millisecond),
	)
}
