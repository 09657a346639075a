package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/test/bubble"
)

const failover = "standby failover dr --execute"

// omits runs a command that must succeed, and checks that its output lacks some parts.
func (r regions) omits(line string, parts ...string) {
	r.t.Helper()
	code, text := r.run(line, "")
	for _, part := range parts {
		if code != 0 || strings.Contains(text, part) {
			r.t.Fatalf("%s: exit code %d, want 0 and no %q:\n%s", line, code, part, text)
		}
	}
}

// holdBackCheckpoints stops the topic other as a failover does that has to leave it. The copy of orders goes on.
func (r regions) holdBackCheckpoints() {
	r.must("produce other"+east, "first")
	r.follow()
	broker := r.B.Running().Broker()
	stop := mirror.PartitionStop{Stop: mirror.Stop{Cause: "failover"}}
	stop.TopicIDPartition = broker.Topic("other").Partition(0).ID()
	stop.LeaderEpoch = model.NoEpoch
	change := mirror.Change{Standby: "dr", Stops: []mirror.PartitionStop{stop}}
	if err := broker.ChangeMirror(r.t.Context(), change); err != nil {
		r.t.Fatal(err)
	}
	bubble.Elapse(time.Minute)
}

// produceOld writes a record to orders in east, with a timestamp before the checkpoint.
func (r regions) produceOld(value string) {
	r.t.Helper()
	old := &kgo.Record{Topic: "orders", Value: []byte(value), Timestamp: time.Now().Add(-time.Hour)}
	if err := r.A.Client().ProduceSync(r.t.Context(), old).FirstErr(); err != nil {
		r.t.Fatal(err)
	}
}

func TestAFailoverDiscardsALongCopyOnlyOnRequest(t *testing.T) {
	t.Run("old timestamps", func(t *testing.T) {
		inRegions(t, func(_ *testing.T, r regions) {
			r.holdBackCheckpoints()
			r.produceOld("late")
			bubble.Elapse(10 * time.Second)
			r.expect("standby status dr"+west, 3, "held by:    other-0 has stopped")
			r.expect("standby failover dr"+west, 3, "choose --keep-all or --to-checkpoint",
				"both clusters accept writes", "some partitions are not being copied")
			r.expect(failover+west, 1, "nothing was changed", "discards 1 offsets")
			r.expect(failover+" --keep-all --to-checkpoint"+west, 2, "excludes")
			r.expect(failover+" --keep-all"+west, 0, "discarded no copied records")
			r.equal("orders", r.committed("orders", west), "late")
		})
	})
	t.Run("after a restart", func(t *testing.T) {
		inRegions(t, func(_ *testing.T, r regions) {
			r.holdBackCheckpoints()
			r.produceOld("late")
			r.produceOld("later")
			bubble.Elapse(10 * time.Second)
			r.B.Stop(r.B.Nodes...)
			r.B.Start(r.B.Nodes...)
			bubble.Elapse(10 * time.Second)
			r.expect("standby failover dr"+west, 3, "has changed or restarted")
			r.expect(failover+west, 1, "it is unknown how long", "--to-checkpoint")
			r.expect(failover+" --to-checkpoint"+west, 0, "discarded 2 offsets of orders")
			r.equal("orders", r.committed("orders", west))
		})
	})
}

func TestAFailoverFromALostSourceNeedsNoFlag(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.follow()
		r.B.AwaitCheckpoint("dr")
		r.must("produce orders"+east, "last")
		bubble.Elapse(time.Second)
		r.Cut(true)
		bubble.Elapse(5 * time.Minute)
		r.omits("standby failover dr"+west, "both clusters accept writes")
		r.expect(failover+west, 0, "discarded 1 offset of orders", "start the applications")
		r.expect(failover+west, 0, "nothing was changed: the topics have been promoted in this cluster since 2000-")

		r.Cut(false)
		r.expect(failback+" --source b1:9092", 1, "standby create dr --source b1:9092 --execute` there")
		r.expect("standby create dr --execute"+west, 3, "they have been promoted here: orders")
		r.expect("standby delete dr --execute"+west, 1, "failback", "add --yes")
		r.expect("standby delete dr --execute --yes"+west, 0, "deleted standby dr")
	})
}

func TestTopicsThatStayReadOnlyAreAProblem(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.A.SetReadOnly("orders")
		r.omits("cluster health"+east, "read-only")
		bubble.Elapse(2 * time.Minute)
		for _, command := range []string{"cluster health", "doctor"} {
			r.expect(command+east, 0, "read-only for more than a minute: orders", "ottla standby release")
		}
		r.must("standby release --execute"+east, "")
		r.omits("cluster health"+east, "read-only")
	})
}

func TestAClusterThatWasPromotedEarlierPointsToTheOther(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.follow()
		r.must("standby promote dr --execute"+west, "")
		r.must("standby promote dr --execute"+east, "")
		r.omits(failover+east, "start the applications", "failed over")
		r.B.AwaitCheckpoint("dr")
		r.must(failover+west, "")
		bubble.Elapse(time.Minute)
		r.expect("standby status"+east, 3, "promoted orders later", "failback dr` on the other one")

		r.must("produce clash"+east, "east")
		r.must("produce clash"+west, "west")
		r.expect(failback, 3, "topic clash: both clusters have", "in the source, a1:9092")
		r.must(failback+" --exclude-topics clash --no-switch", "")
		r.omits(failover+west, "start the applications")
		r.must(failback+" --exclude-topics clash", "")
		r.omits(failover+west+" --topics orders --keep-all", "nothing was changed")
		r.await("standby status" + west) // the standby is starting until it has checked its source
		r.expect("standby status"+west, 0, "filters:    --exclude-topics clash")
	})
}

func TestChangesToAMirrorAreExplained(t *testing.T) {
	inRegions(t, func(t *testing.T, r regions) {
		r.must("standby create dr --source a1:9092 --topic-config segment.ms=60000 --execute"+west, "")
		code, text := r.run("produce orders"+west, "new")
		if code != 1 || !strings.Contains(text, "standby dr copies it") {
			t.Errorf("exit code %d of a write to a mirror:\n%s", code, text)
		}
		r.expect("topic alter orders -c retention.ms=1000000"+west, 0, "--topic-config retention.ms=VALUE")
		r.expect("config set topic orders retention.ms=2000000"+west, 0, "--topic-config retention.ms=VALUE")
		r.omits("topic alter orders -c segment.ms=70000 -c min.insync.replicas=1"+west, "warning")
		r.omits("topic alter orders -c retention.ms=30d"+east, "warning")
	})
}
