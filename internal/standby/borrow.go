package standby

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// spareTime is how long a client waits for the next request of a switch-over.
const spareTime = 20 * time.Second

// A borrowedSource is the client with which one request of a switch-over reads the source. It is passed on to the next
// request, because connecting and finding the leaders and coordinators takes about as many round trips as a reading.
type borrowedSource struct {
	def         mirror.Standby
	client      *kgo.Client
	reader      *checkpoint.Reader
	closeClient func()

	// detach keeps the end of the request from closing the client. It reports false if that is too late.
	detach func() bool
	expiry *time.Timer // of a spare one
}

// borrowSource returns a client that is closed if ctx ends before returnSource.
func (c *coordinator) borrowSource(ctx context.Context, def mirror.Standby) (*borrowedSource, error) {
	s := c.spareSource.Swap(nil)
	if s == nil || !sameDefinition(s.def, def) || !s.expiry.Stop() {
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

// returnSource keeps a client that has worked for spareTime, and closes any other.
func (c *coordinator) returnSource(s *borrowedSource, hasWorked bool) {
	if !s.detach() || !hasWorked {
		s.close()
		return
	}
	s.expiry = time.AfterFunc(spareTime, s.close)
	c.spareSource.Store(s)
}

func (s *borrowedSource) close() {
	s.reader.Close()
	s.closeClient()
}
