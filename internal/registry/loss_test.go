package registry

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/testbed"
	"ottla.dev/ottla/ottlatest"
)

func (r instance) expectFailure(parts ...string) {
	r.t.Helper()
	select {
	case err := <-r.Failed():
		for _, part := range parts {
			if !strings.Contains(err.Error(), part) {
				r.t.Errorf("the error lacks %q: %v", part, err)
			}
		}
	case <-time.After(testbed.Timeout):
		r.t.Fatal("the registry still runs")
	}
}

func TestIDsOfARecreatedTopicAreNotAssignedAgain(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	r := open(t, bootstrap)
	r.run([][3]string{
		{"POST /subjects/s/versions", body(`"int"`), `~"id":1,`},
		{"POST /subjects/:.other:s/versions", body(`"int"`), `~"id":1,`},
	})
	testbed.Recreate(t, bootstrap, "_schemas", "compact")
	r.run([][3]string{{"POST /subjects/t/versions", body(`"long"`), "!50001"}})
	r.expectFailure("topic _schemas was truncated or deleted", "stay reserved")
	open(t, bootstrap).run([][3]string{
		{"GET /subjects", "", `[]`},
		{"POST /subjects/t/versions", body(`"long"`), `~"id":2,`},
		{"POST /subjects/:.other:t/versions", body(`"long"`), `~"id":2,`},
		{"PUT /mode/s", `{"mode":"IMPORT"}`, `~IMPORT`},
		{"POST /subjects/s/versions", body(`"int"`, `"id":1`, `"version":1`), `~"id":1,`},
	})
}

func TestTruncatedIDsAreNotAssignedAgain(t *testing.T) {
	testbed.SkipIfShort(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t, ottlatest.Nodes(testbed.UncleanNodes),
		ottlatest.Property("transaction.state.log.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.replication.factor", "5"))
	bootstrap := cluster.Bootstrap()[0]
	unclean := testbed.CreateUncleanTopic(t, cluster, testbed.Client(t, bootstrap), "_schemas", "compact")
	r := open(t, bootstrap)
	r.run([][3]string{{"POST /subjects/kept/versions", body(`"int"`), `~"id":1,`}})
	unclean.StopFollower()
	r.run([][3]string{{"POST /subjects/lost/versions", body(`"long"`), `~"id":2,`}})
	unclean.ElectFollower()
	r.expectFailure("log truncation", "stay reserved")
	open(t, bootstrap).run([][3]string{
		{"GET /subjects", "", `["kept"]`},
		{"POST /subjects/new/versions", body(`"string"`), `~"id":3,`},
	})
}

func TestStartAtACompactionGapWritesNothing(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t, ottlatest.Property("log.cleaner.backoff.ms", "20")).Bootstrap()[0]
	config := record("CONFIG", "", members{"compatibilityLevel": "FULL"})
	testbed.EndInGap(t, bootstrap, &kgo.Record{Topic: "_schemas", Key: config.Key, Value: config.Value})
	r := open(t, bootstrap)
	r.run([][3]string{{"GET /config", "", `{"compatibilityLevel":"FULL"}`}})
	if ends, err := r.store.follower.Ends(t.Context(), fetch.ReadUncommitted); err != nil || ends[0].Offset != 3 {
		t.Errorf("the topic ends at %v: %v", ends, err)
	}
}
