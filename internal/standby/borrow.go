package standby

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// spareTime is how long an unused client stays open for the next request of a switch-over, the planned promotion of a
// standby.
const spareTime = 20 * time.Second

// A borrowedSource is the client with which one request of a switch-over reads the source cluster.
//
// `ottla standby promote` repeats its request until the source is idle and fully copied, and the applications are
// stopped all that time. With a distant source, connecting and finding the leaders and group coordinators takes about
// as many round trips as the read itself. So the coordinator keeps one spare client, which each request borrows and
// returns.
type borrowedSource struct {
	def         mirror.Standby
	client      *kgo.Client
	reader      *checkpoint.Reader
	closeClient func()

	// detach keeps the end of the request from closing the client. It reports false if that is too late.
	detach func() bool
	expiry *time.Timer // closes the client while it is the spare
}

// borrowSource returns the spare client or a new client. The client is closed if ctx ends before returnSource, which
// ends any request that hangs.
func (c *coordinator) borrowSource(ctx context.Context, def mirror.Standby) (*borrowedSource, error) {
	s := c.spareSource.Swap(nil)
	// Connect again if there is no spare, if the standby's definition (such as its login) has changed, or if the timer
	// has already fired and is closing the spare. The timer is stopped last, so that it still closes a spare with an
	// outdated definition.
	if s == nil || !sameDefinition(s.def, def) || !s.expiry.Stop() {
		// c.ctx belongs to the service, so the client can outlive this request.
		client, closeClient, err := c.connectUntil(c.ctx, def)
		if err != nil {
			return nil, err
		}
		reader := c.newReader(client)
		s = &borrowedSource{def: def, client: client, reader: reader, closeClient: closeClient}
	}
	s.detach = context.AfterFunc(ctx, s.closeClient)
	return s, nil
}

// returnSource keeps a client as the spare for spareTime. It closes the client instead if the request has failed or has
// been canceled.
func (c *coordinator) returnSource(s *borrowedSource, hasWorked bool) {
	if !s.detach() || !hasWorked {
		s.close()
		return
	}
	s.expiry = time.AfterFunc(spareTime, s.close)
	// This may replace the spare of a concurrent request, which its own timer then closes.
	c.spareSource.Store(s)
}

func (s *borrowedSource) close() {
	s.reader.Close()
	s.closeClient()
}
