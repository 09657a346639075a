package statetopic_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/test/memcluster"
)

// forEachWitnessed runs a case for Connect and SQL. The other topics stay on the first node, which is never stopped.
func forEachWitnessed(t *testing.T, test func(*testing.T, *rig)) {
	for _, s := range services()[1:3] {
		t.Run(s.name, func(t *testing.T) { runWith(t, s, memcluster.Props{"ottla.rebalance.enable": "false"}, test) })
	}
}

func (r *rig) recreateTopic() {
	r.deleteTopic()
	r.CreateTopic(r.service.topic, 1, memcluster.Props{"cleanup.policy": "compact"})
}

func (r *rig) produce(records ...*kgo.Record) {
	r.T.Helper()
	cl := r.Client()
	defer cl.Close()
	r.must(cl.ProduceSync(r.Context(), records...).FirstErr())
}

// expectNoLoss runs an instance for a while.
func (r *rig) expectNoLoss() {
	r.T.Helper()
	r.takeReports()
	opened := r.start()
	defer opened.close()
	settle()
	if reports := r.takeReports() + r.diagnosis(); strings.Contains(reports, "truncated or deleted") {
		r.T.Errorf("the reports are %s", reports)
	}
}

func TestALossWhileNoInstanceRanIsReportedUntilItIsAccepted(t *testing.T) {
	elect := func(r *rig, running instance) {
		loseInElectionAfter(r, running, func() {
			propagate()
			running.close()
		})
	}
	for name, lose := range map[string]func(*rig, instance){
		"unclean election": elect,
		"offsets used again": func(r *rig, running instance) {
			elect(r, running)
			for range 10 {
				r.produce(&kgo.Record{Topic: r.service.topic, Key: []byte("other")})
			}
		},
		"recreated topic": func(r *rig, running instance) {
			running.close()
			r.recreateTopic()
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachWitnessed(t, func(_ *testing.T, r *rig) {
				running := r.start("first")
				settle()
				lose(r, running)
				r.takeReports()
				later := r.start()
				r.awaitLoss(later)
				r.expectDiagnosis("while no instance ran")
				later.close()

				r.produce((&statetopic.Gap{Topic: r.service.topic}).Accept())
				r.expectNoLoss()
				r.recreateTopic() // the acceptance does not cover the next loss
				r.awaitLoss(r.start())
			})
		})
	}
}

func TestAFreshStartIsNoLoss(t *testing.T) {
	forEachWitnessed(t, func(_ *testing.T, r *rig) {
		running := r.start("first")
		settle()
		running.close()
		r.expectNoLoss()

		r.recreateTopic()
		r.produce((&statetopic.Gap{Topic: r.service.topic}).Accept())
		r.expectNoLoss()

		_, err := r.Admin().DeleteTopics(r.Context(), r.service.topic, "connect-status", "_ottla_sql_status")
		r.must(err)
		r.start("second").close()
		r.expectNoLoss()
	})
}

// fixedWitness is a statetopic.WitnessStore.
type fixedWitness struct {
	text string
	err  error
}

func (w *fixedWitness) Load(context.Context) ([]byte, error) { return []byte(w.text), w.err }

func (w *fixedWitness) Store(_ context.Context, witness []byte) error {
	w.text = string(witness)
	return nil
}

// follow runs a follower for a while, and returns its gap.
func (r *rig) follow(witness *fixedWitness) *statetopic.Gap {
	cfg := statetopic.Config{Topic: r.service.topic, Options: r.options(), Apply: func([]*kgo.Record) {}, Log: r.log()}
	f, err := statetopic.Follow(cfg)
	r.must(err)
	defer f.Close()
	defer f.KeepWitness(witness)()
	settle()
	return f.Gap()
}

// The witnesses are those of docs/formats/state.md.
func TestWitnessesOfVersion1(t *testing.T) {
	const (
		record = 0
		marker = 1 // a reader finds nothing at this offset, as after compaction
	)
	for name, c := range map[string]struct {
		otherCluster, otherTopic bool
		offset, epochs, millis   int // the last two are added to those of the record
		lost                     bool
	}{
		"unchanged":                    {offset: record},
		"another record":               {offset: record, millis: 1, lost: true},
		"compacted":                    {offset: marker},
		"a marker of a later leader":   {offset: marker, epochs: -1, lost: true},
		"a copy with another ID":       {offset: record, otherTopic: true},
		"a copy with other epochs":     {offset: record, epochs: 7},
		"another topic":                {offset: marker, otherTopic: true, lost: true},
		"a shorter log":                {offset: 2, lost: true},
		"a copy on another cluster":    {offset: marker, epochs: 7, otherCluster: true},
		"an older one on that cluster": {offset: 2, otherCluster: true},
	} {
		t.Run(name, func(t *testing.T) {
			runWith(t, service{topic: "state"}, nil, func(t *testing.T, r *rig) {
				r.CreateTopic("state", 1, memcluster.Props{"cleanup.policy": "compact"})
				r.Stop(r.Nodes[0]) // for a later leader epoch
				r.Start(r.Nodes[0])
				written := &kgo.Record{Topic: "state", Key: []byte("k"), Value: []byte("v")}
				producer := r.Client(kgo.TransactionalID("t"))
				r.must(producer.BeginTransaction())
				r.must(producer.ProduceSync(r.Context(), written).FirstErr())
				r.must(producer.EndTransaction(r.Context(), kgo.TryCommit))
				propagate() // the marker

				metadata, err := r.Admin().Metadata(r.Context(), "state")
				r.must(err)
				topic := metadata.Topics["state"]
				text := func(offset, epochs, millis int) string {
					return fmt.Sprintf(
						`{"cluster_id":%q,"topic_id":%q,"partitions":{"0":{"offset":%d,"epoch":%d,"timestamp":%d}}}`,
						metadata.Cluster, topic.ID, offset, int(topic.Partitions[0].LeaderEpoch)+epochs,
						written.Timestamp.UnixMilli()+int64(millis))
				}
				current := text(record, 0, 0)
				if c.otherCluster {
					metadata.Cluster = "other"
				}
				if c.otherTopic {
					topic.ID[0]++
				}
				witness := fixedWitness{text: text(c.offset, c.epochs, c.millis)}
				want := current
				if c.lost {
					want = witness.text // so that the old topic matches it if it is undeleted
				}
				if gap := r.follow(&witness); (gap != nil) != c.lost || witness.text != want {
					t.Errorf("the gap is %v and the witness %s, want %s", gap, witness.text, want)
				}
			})
		})
	}
}

func TestAWitnessThatIsDeniedIsLoggedOnce(t *testing.T) {
	runWith(t, service{topic: "state"}, nil, func(t *testing.T, r *rig) {
		r.CreateTopic("state", 1, memcluster.Props{"cleanup.policy": "compact"})
		r.produce(&kgo.Record{Topic: "state", Key: []byte("k")})
		gap := r.follow(&fixedWitness{err: kerr.TopicAuthorizationFailed})
		if reports := r.takeReports(); gap != nil || strings.Count(reports, "cannot check whether") != 1 {
			t.Errorf("the gap is %v, and the reports are %s", gap, reports)
		}
	})
}
