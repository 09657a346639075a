package node_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/samples"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
)

// passMinutes waits until shortly after the n-th full minute from now.
func passMinutes(n samples.Minute) {
	time.Sleep(time.Until((samples.MinuteOf(time.Now()) + n).Time()) + time.Second)
}

func (c *ageCluster) wantSamples(key samples.Key, want ...float32) {
	c.T.Helper()
	req := samples.Request{Keys: []samples.Key{key}, Last: samples.MinuteOf(time.Now()), Count: len(want)}
	resp, err := operation.Call[samples.Response](c.Context(), c.Client(), samples.Operation, req)
	c.check(err)
	if !slices.Equal(resp.Series[0], want) {
		c.T.Errorf("the samples of %v are %v, want %v", key, resp.Series[0], want)
	}
}

func TestSamplesSurviveRestartsWithAGap(t *testing.T) {
	const gap = samples.Missing
	records := samples.Key{Kind: samples.RecordsIn}
	runAgeCluster(t, 1, nil, func(t *testing.T, c *ageCluster) {
		n := c.Nodes[0]
		c.write(c.producer, 0, make([]int, 120)...)
		c.commit(0, 20)
		c.LagSeconds("g", "t") // a scrape takes nothing away from the sample
		passMinutes(2)
		c.Stop(n)
		passMinutes(2)
		c.Start(n)
		c.write(c.producer, 0, make([]int, 60)...)
		passMinutes(1)
		c.wantSamples(records, gap, 2, 0, gap, gap, 1)
		c.wantSamples(samples.Key{Kind: samples.GroupLag, Name: "g"}, 100, 100, gap, gap, 160)

		// The crash loses the counts of its own minute, which must not look idle.
		passMinutes(14) // until the next save
		c.write(c.producer, 0, make([]int, 60)...)
		n.Kill()
		c.Start(n)
		passMinutes(2)
		c.wantSamples(records, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, gap, 0)

		c.Stop(n)
		c.check(vfs.WriteFileSync(n.Disk, "/data/"+format.SamplesFile, []byte("corrupt"), 0o644))
		c.Start(n)
		passMinutes(1)
		c.wantSamples(records, gap, 0)
	})
}

func TestSamplesOfServices(t *testing.T) {
	runAgeCluster(t, 1, nil, func(t *testing.T, c *ageCluster) {
		worker := prometheus.NewRegistry()
		opts := prometheus.CounterOpts{Name: "ottla_connect_task_records_total"}
		tasks := prometheus.NewCounterVec(opts, []string{"connector", "task"})
		worker.MustRegister(tasks)
		c.Nodes[0].SampleConnectors(func() []*dto.Metric {
			families, _ := worker.Gather()
			return families[0].GetMetric()
		})
		c.Nodes[0].SetServiceTopics(func(topic string) bool { return topic == "t" })

		c.write(c.producer, 0, 0)
		tasks.WithLabelValues("export", "0").Add(600)
		tasks.WithLabelValues("export", "1").Add(60)
		passMinutes(1)
		tasks.DeleteLabelValues("export", "0") // the task restarts
		tasks.WithLabelValues("export", "0").Add(120)
		passMinutes(1)
		c.wantSamples(samples.Key{Kind: samples.ConnectorRecords, Name: "export"}, 11, 2)
		c.wantSamples(samples.Key{Kind: samples.RecordsIn}, 0, 0)
	})
}

func TestRequestsForSamplesAreChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, memcluster.Props{
			"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"allow.everyone.if.no.acl.found": "true",
		})
		expect := func(req samples.Request, want error) {
			t.Helper()
			_, err := operation.Call[samples.Response](c.Context(), c.Client(), samples.Operation, req)
			if !errors.Is(err, want) {
				t.Errorf("%v gets the error %v, want %v", req, err, want)
			}
		}
		reserve := func(resource *kadm.ACLBuilder) {
			resource.ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:other").Operations(kadm.OpDescribe)
			if _, err := c.Admin().CreateACLs(c.Context(), resource); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		expect(samples.Request{Count: -1}, kerr.InvalidRequest)
		expect(samples.Request{Count: samples.PerDay + 1}, kerr.InvalidRequest)
		expect(samples.Request{Keys: make([]samples.Key, samples.MaxKeys+1)}, kerr.InvalidRequest)

		lag := samples.Request{Keys: []samples.Key{{Kind: samples.GroupLag, Name: "g"}}, Count: 1}
		expect(lag, nil)
		reserve(kadm.NewACLs().Groups("g"))
		expect(lag, kerr.GroupAuthorizationFailed)
		reserve(kadm.NewACLs().Clusters())
		expect(samples.Request{}, kerr.ClusterAuthorizationFailed)
	})
}
