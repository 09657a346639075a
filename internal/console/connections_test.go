package console_test

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/memcluster"
)

// quorumSpy notes whether its connection carries a DescribeQuorum request.
type quorumSpy struct {
	net.Conn
	seen *atomic.Bool
}

func (s quorumSpy) Write(request []byte) (int, error) {
	const keyOffset = 4 // after the size
	if kmsg.Key(binary.BigEndian.Uint16(request[keyOffset:])) == kmsg.DescribeQuorum {
		s.seen.Store(true)
	}
	return s.Conn.Write(request)
}

// Without an active controller, such a request blocks its connection, and would hide the outage.
func TestRequestsForTheControllerHaveTheirOwnConnections(t *testing.T) {
	t.Parallel()
	c := memcluster.Start(t, 1, nil)
	var checking, shared atomic.Bool
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := c.Net.Dial(ctx, memcluster.ClientHost, addr)
		if err != nil || checking.Load() {
			return conn, err
		}
		return quorumSpy{conn, &shared}, nil
	}
	b := consoletest.New(t, []string{c.Node(1).BrokerAddr()}, web.Config{Options: []kgo.Opt{kgo.Dialer(dial)}})
	b.Await(web.HealthPath, "Online")
	checking.Store(true)
	b.Get("/brokers")
	b.Await("/", "Components")
	if shared.Load() {
		t.Error("DescribeQuorum was sent on a connection of the health badge")
	}
}
