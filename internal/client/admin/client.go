package admin

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const defaultTimeout = 15 * time.Second

// Options configures a Client.
type Options struct {
	// Timeout limits each step of an operation, such as reading the cluster state or describing
	// one group. The default is 15 seconds.
	Timeout time.Duration

	// Annotate, if set, adds connection details known to the caller to the errors that are stored
	// in a result instead of being returned. If the annotated error wraps an *UnreachableError,
	// health checks report that broker as the cause.
	Annotate func(error) error

	// Repeats, if set, must be a hook of the Kafka client.
	Repeats *Repeats
}

// Client runs administrative operations on one cluster.
type Client struct {
	cl       *kgo.Client
	adm      *kadm.Client
	timeout  time.Duration
	annotate func(error) error
	repeats  *Repeats
	hidden   sync.Map // the names of the coordinators' topics that the principal may not describe
}

// New returns a Client that sends its requests through cl. The caller remains responsible for
// closing cl.
func New(cl *kgo.Client, opts Options) *Client {
	if opts.Annotate == nil {
		opts.Annotate = func(err error) error { return err }
	}
	return &Client{
		cl:       cl,
		adm:      kadm.NewClient(cl),
		timeout:  cmp.Or(opts.Timeout, defaultTimeout),
		annotate: opts.Annotate,
		repeats:  opts.Repeats,
	}
}

// Kafka returns the client that was passed to New.
func (c *Client) Kafka() *kgo.Client { return c.cl }

// Kadm returns franz-go's admin client for the same connections.
func (c *Client) Kadm() *kadm.Client { return c.adm }

// Timeout returns the time limit for one step of an operation.
func (c *Client) Timeout() time.Duration { return c.timeout }

// Annotate applies Options.Annotate to err.
func (c *Client) Annotate(err error) error { return c.annotate(err) }

// Step returns the context for one step of an operation.
func (c *Client) Step(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, c.timeout)
}
