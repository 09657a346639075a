package runner

import (
	"encoding/json"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/ottlatest"
)

func TestARebalancingRunnerReportsTheDropsOfAnother(t *testing.T) {
	client, err := kgo.NewClient(kgo.SeedBrokers(ottlatest.NewCluster(t).Bootstrap()...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	q := &query{Entry: catalog.Entry{Name: "v", ID: "1"}, timed: true}
	reportOf := func(p catalog.Progress) catalog.Report {
		return catalog.Report{Queries: map[string]catalog.Progress{q.Key(): p}}
	}
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, -1, nil, catalog.ReportTopic); err != nil {
		t.Fatal(err)
	}
	data, _ := json.Marshal(reportOf(catalog.Progress{State: catalog.Running, Drops: sql.Drops{{At: 7}}}))
	record := &kgo.Record{Topic: catalog.ReportTopic, Key: []byte("other"), Value: data}
	if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatal(err)
	}

	r := &Runner{client: client}
	running := catalog.Progress{State: catalog.Running}
	for want, now := range map[int64]catalog.Progress{0: running, 7: {State: catalog.Restoring}} {
		report := reportOf(now)
		r.inheritDrops(t.Context(), []*query{q}, reportOf(running), report)
		if got := report.Queries[q.Key()].Drops.Last(); got != want {
			t.Errorf("in the state %s, the last drop is at %d, want %d", now.State, got, want)
		}
	}
}
