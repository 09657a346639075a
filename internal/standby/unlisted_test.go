package standby_test

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
)

// A hidingConn makes a source list only the groups with members, as Azure Event Hubs does.
type hidingConn struct {
	net.Conn
	hides *atomic.Bool
}

// Write takes a whole request, and adds a filter to ListGroups.
func (c hidingConn) Write(frame []byte) (int, error) {
	const (
		keyAt         = 4
		versionAt     = 6
		correlationAt = 8
	)
	if !c.hides.Load() || kmsg.Key(binary.BigEndian.Uint16(frame[keyAt:])) != kmsg.ListGroups {
		return c.Conn.Write(frame)
	}
	req := &kmsg.ListGroupsRequest{
		Version:      int16(binary.BigEndian.Uint16(frame[versionAt:])),
		StatesFilter: []string{"Stable"},
	}
	correlation := int32(binary.BigEndian.Uint32(frame[correlationAt:]))
	_, err := c.Conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, correlation))
	return len(frame), err
}

func TestGroupThatTheSourceStopsListingIsStillCopied(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		var hides atomic.Bool
		p.B.Companion = func(n *memcluster.Node, cfg node.Config) func() {
			dial := cfg.Dial
			cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := dial(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				return hidingConn{Conn: conn, hides: &hides}, nil
			}
			return standbytest.StartService(n, cfg)
		}
		followAsCopier(p)
		p.B.Stop(p.B.Nodes...)
		hides.Store(true)
		p.B.Start(p.B.Nodes...)
		paymentsGoOn(t, p)

		// This group is listed once, and gets its first offset in a mirror after the last checkpoint.
		p.A.CreateTopic("__other", 1, nil)
		commit(p.A, "brief", "__other", 0)
		hides.Store(false)
		p.B.AwaitCheckpoint(name)
		hides.Store(true)
		commit(p.A, "brief", "payments", 2)
		commit(p.A, "both", "payments", 2)
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name})
		for group, want := range map[string]int64{"idle": 1, "billing": 2, "both": 2, "brief": 2} {
			equal(t, group, committed(p.B, group, "payments"), want)
		}
	})
}
