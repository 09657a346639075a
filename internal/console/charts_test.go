package console_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/samples"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/internal/test/memcluster"
)

// handlerTransport calls a handler without a socket, which would stop fake time.
type handlerTransport struct{ http.Handler }

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	served := r.Clone(r.Context())
	served.Host = r.URL.Host
	recorder := httptest.NewRecorder()
	h.ServeHTTP(recorder, served)
	resp := recorder.Result()
	resp.Request = r
	return resp, nil
}

// consoleOf opens a new console of a node.
func consoleOf(t *testing.T, n *memcluster.Node) *consoletest.Browser {
	dial := memcluster.Paced(n.Cluster.Net.Dialer(memcluster.ClientHost))
	server := console.New(web.Config{
		Options: []kgo.Opt{kgo.SeedBrokers(n.BrokerAddr()), kgo.Dialer(dial)},
		Metrics: n.Metrics().Gather,
		NodeID:  n.ID,
		Idle:    time.Hour,
	})
	t.Cleanup(func() { server.Close() })
	return consoletest.Open(t, "http://localhost", handlerTransport{server})
}

// startTraffic starts a cluster in which the group g reads nothing of the topic t. For two minutes, each node's
// partition gets one record per second.
func startTraffic(t *testing.T, nodes int) *memcluster.Cluster {
	c := memcluster.Start(t, nodes, memcluster.Props{"offsets.topic.num.partitions": "1"})
	c.CreateTopic("t", int32(nodes), nil)
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 0, -1)
	if err := c.Admin().CommitAllOffsets(c.Context(), "g", offsets); err != nil {
		t.Fatal(err)
	}
	producer := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for range 2 {
		var records []*kgo.Record
		for i := range 60 * nodes {
			records = append(records, &kgo.Record{Topic: "t", Partition: int32(i % nodes)})
		}
		if err := producer.ProduceSync(c.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(65 * time.Second)))
	}
	return c
}

// withoutSamples makes a node respond like a release that keeps no samples.
func withoutSamples(n *memcluster.Node) {
	operation.Handle(n.Operations(), samples.Operation, acl.Describe,
		func(context.Context, operation.Caller, any) (any, error) { return nil, kerr.UnsupportedVersion })
}

func TestChartsAreFilledAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startTraffic(t, 3)
		for _, n := range c.Nodes {
			b := consoleOf(t, n)
			b.Get("/").Has("00:01:00 UTC In: 3/s", "00:02:00 UTC Median:").Lacks("Collecting data", "At least")
			b.Get("/groups/g").Has("00:01:00 UTC Records: 180", "00:02:00 UTC Records: 360")
		}

		const lowerBound = "00:01:00 UTC At least (a broker has no samples): 2/s"
		withoutSamples(c.Nodes[2])
		consoleOf(t, c.Nodes[0]).Get("/").Has(lowerBound)
		c.Stop(c.Nodes[2])
		consoleOf(t, c.Nodes[0]).Await("/", lowerBound)
	})
}

func TestChartsLeaveTheDowntimeEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startTraffic(t, 1)
		c.Stop(c.Nodes[0])
		time.Sleep(2 * time.Hour)
		c.Start(c.Nodes[0])
		time.Sleep(2 * time.Minute)

		b := consoleOf(t, c.Nodes[0])
		for path, want := range map[string]int{"/": 1, "/?period=x": 1, "/?period=24h": 2, "/groups/g?period=24h": 2} {
			lines := b.Get(path).Find(`d="([^"]+)" class="line"`)
			if len(lines) == 0 || strings.Count(lines[0], "M") != want {
				t.Errorf("the first line of %s must have %d pieces: %q", path, want, lines)
			}
		}
	})
}

func TestChartsDoNotJoinTwoVisits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startTraffic(t, 1).Nodes[0]
		withoutSamples(n)
		b := consoleOf(t, n)
		visit := func(path string) (page *consoletest.Page) {
			for range 4 {
				page = b.Get(path)
				time.Sleep(3 * time.Second)
			}
			return page
		}
		visit("/").Has("00:02:")
		visit("/groups/g").Has("00:02:")
		time.Sleep(3 * time.Minute)
		visit("/").Has("00:05:").Lacks("00:02:")
		visit("/groups/g").Has("00:05:").Lacks("00:02:")
	})
}
