package groupoffset_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/test/memcluster"
)

// A failingLookup breaks when the client asks for the name of a topic, until no failures are left.
type failingLookup struct {
	net.Conn
	topic    kadm.TopicID
	failures *atomic.Int32
}

func (c failingLookup) Write(request []byte) (int, error) {
	if bytes.Contains(request, c.topic[:]) && c.failures.Add(-1) >= 0 {
		return 0, io.ErrClosedPipe
	}
	return c.Conn.Write(request)
}

func TestAFailedLookupOfATopicNameHidesNoOffset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, memcluster.Props{"offsets.topic.replication.factor": "1"})
		c.CreateTopic("orders", 1, nil)
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, 7, -1)
		if err := c.Admin().CommitAllOffsets(c.Context(), "billing", offsets); err != nil {
			t.Fatal(err)
		}
		topic, _ := c.Running().Image().Topic("orders")
		failing := func(times int32) *kadm.Client {
			var failures atomic.Int32
			failures.Store(times)
			dial := memcluster.Paced(c.Net.Dialer(memcluster.ClientHost))
			dialer := kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := dial(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				return failingLookup{conn, kadm.TopicID(topic.ID), &failures}, nil
			})
			return kadm.NewClient(c.Client(dialer, kgo.RequestRetries(0)))
		}

		for name, fetch := range map[string]func(*kadm.Client) (kadm.OffsetResponses, error){
			"Fetch": func(adm *kadm.Client) (kadm.OffsetResponses, error) {
				return groupoffset.Fetch(c.Context(), adm, "billing")
			},
			"FetchMany": func(adm *kadm.Client) (kadm.OffsetResponses, error) {
				resp := groupoffset.FetchMany(c.Context(), adm, "billing", "unused")["billing"]
				return resp.Fetched, resp.Err
			},
		} {
			fetched, err := fetch(failing(1))
			if o, _ := fetched.Lookup("orders", 0); err != nil || o.At != 7 {
				t.Errorf("after one failure, %s returned %v and %v", name, fetched, err)
			}
			fetched, err = fetch(failing(1000))
			if !errclass.Transient(err) || errors.Is(err, kerr.UnknownTopicID) {
				t.Errorf("without a lookup, %s returned %v and %v", name, fetched, err)
			}
		}
	})
}
