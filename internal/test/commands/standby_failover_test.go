package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

// copyLate copies a record to each of some topics after the last checkpoint, and then cuts the link.
func (r regions) copyLate(topics ...string) {
	r.B.AwaitCheckpoint("dr")
	r.B.AwaitCheckpoint("dr") // a creation is followed by two in quick succession
	for _, topic := range topics {
		r.must("produce "+topic+east, "late")
	}
	bubble.Elapse(time.Second)
	r.Cut(true)
}

// followWithBrokerOfOrders gives west the topic other, and orders on a second broker.
func (r regions) followWithBrokerOfOrders() *memcluster.Node {
	r.B.Stop(r.B.Nodes...)
	r.B.Props["ottla.rebalance.enable"] = "false"
	r.B.Start(r.B.Nodes...)
	r.must("produce other"+east, "first")
	r.follow()
	broker := r.B.Add(2, memcluster.Broker)
	broker.Host = "b2"
	r.B.Start(broker)
	var move kadm.AlterPartitionAssignmentsReq
	move.Assign("orders", 0, []int32{2})
	if _, err := r.B.Admin().AlterPartitionAssignments(r.t.Context(), move); err != nil {
		r.t.Fatal(err)
	}
	bubble.Elapse(10 * time.Second)
	return broker
}

// loseBrokerOfOrders leaves west with the topic other, and with orders on a broker that is down.
func (r regions) loseBrokerOfOrders() *memcluster.Node {
	broker := r.followWithBrokerOfOrders()
	r.copyLate("orders", "other")
	broker.Kill()
	bubble.Elapse(time.Minute)
	return broker
}

func TestAFailoverInADegradedClusterSaysWhatIsLeft(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.loseBrokerOfOrders()
		r.expect("standby failover dr"+west, 0, "left: orders-0: it has no leader", "would wait: orders stays a mirror")
		r.expect(failover+" --wait 10s"+west, 1, "discarded 1 offset of other", "1 of 2 topics failed over",
			"--to-checkpoint", "run `ottla standby failover dr` again")
		r.must("produce other"+west, "new")
		r.expect("standby status dr"+west, 3, "a failover is incomplete")
		r.expect(failover+" --wait 10s --to-checkpoint"+west, 1, "1 of 2 topics failed over", "--no-save")
		r.expect(failover+" --wait 10s --to-checkpoint --no-save"+west, 1, "offline: orders",
			"2 of 2 topics failed over", "as soon as they have a leader")
	})
}

func TestAFailoverThatWaitsForABrokerReportsAllItsParts(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		broker := r.loseBrokerOfOrders()
		time.AfterFunc(15*time.Second, func() { r.B.Start(broker) })
		r.expect(failover+" --keep-all"+west, 0, "the other topics have failed over",
			"failed over 2 topics with the offsets of 1 group")
		r.equal("orders", r.committed("orders", west), "late")
	})
}

func TestAFailoverKeepsRecordsAndOffsetsOnRequest(t *testing.T) {
	for flags, want := range map[string]string{
		"--keep-all --reuse-offsets": "1000 late\n1001 new\n",
		"--reuse-offsets":            "1000 new\n",
		"--keep-all":                 "1000 late\n",
	} {
		t.Run(flags, func(t *testing.T) {
			inRegions(t, func(_ *testing.T, r regions) {
				r.follow()
				r.copyLate("orders")
				plan := "new records would reuse offsets"
				if flags == "--keep-all" {
					plan = "new records would start after a gap"
				}
				r.expect("standby failover dr "+flags+west, 0, plan)
				r.must(failover+" "+flags+west, "")
				r.must("produce orders"+west, "new")
				r.expect("consume orders --group billing --end -o '{offset} {value}'"+west, 0, want)

				// The failback must find where the logs differ, although both may have records at the same offsets.
				r.must("produce orders"+east, "only-east")
				r.Cut(false)
				r.must(failback, "")
				if flags == "--reuse-offsets" {
					r.equal("the file", r.saved(), "late", "only-east")
					r.equal("east", r.committed("orders", east), "new")
				} else {
					r.equal("the file", r.saved(), "only-east")
					r.equal("east", r.committed("orders", east), "late", "new")
				}
			})
		})
	}
}

func TestAFailoverAfterThatOfAViewsInputIsNotOneInstant(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.must("produce _ottla_sql -s ="+east,
			`totals/x={"kind":"view","table":{"topic":"totals"},"inputs":["orders"]}`)
		r.must("topic create totals"+east, "")
		r.follow()
		r.must(failover+" --topics orders"+west, "")
		r.must("produce orders"+east, "only-east")
		r.copyLate("totals")
		const view = "create them again: totals"
		r.expect("standby failover dr"+west, 0, "would not be transactionally consistent", "discard 1 offset", view)
		r.omits("standby failover dr --keep-all"+west, "stay whole", "would return")
		r.expect(failover+west, 0, "is not one instant", "or repeat: orders", view)
	})
}

func TestAFailoverAfterOneThatHasKeptAllPromisesNoWholeTransactions(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.must("produce other"+east, "first")
		r.follow()
		r.copyLate("orders", "other")
		r.must(failover+" --topics orders --keep-all"+west, "")
		r.expect("standby failover dr"+west, 0, "would not be transactionally consistent", "or repeat: orders")
		r.omits("standby failover dr --keep-all"+west, "stay whole")
	})
}

func TestAFailoverPromisesNothingForATopicThatIsNewerThanTheCheckpoint(t *testing.T) {
	inRegions(t, func(t *testing.T, r regions) {
		r.holdBackCheckpoints()
		r.A.CreateTopic("young", 1, nil)
		writer := r.A.Client(kgo.TransactionalID("writer"))
		if err := writer.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := writer.ProduceSync(t.Context(), &kgo.Record{Topic: "young"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		r.must("produce orders"+east, "late")
		bubble.Elapse(15 * time.Second)
		r.Cut(true)
		r.omits("standby failover dr --keep-all"+west, "stay whole")
		r.expect("standby failover dr --to-checkpoint"+west, 0, "discard 1 offset copied",
			"would not be transactionally consistent")
		r.expect("standby failover dr --keep-all"+west, 0, "would keep the 2 offsets")
	})
}

func TestASwitchOverWhoseLeadersAreLateSaysThatTheTopicsArePromoted(t *testing.T) {
	const promote = "standby promote dr --wait 10s --execute" + west
	inRegions(t, func(_ *testing.T, r regions) {
		hang := r.followWithBrokerOfOrders().Faults().Add(vfs.Rule{Mutating: true, Hang: true})
		defer hang.Remove()
		r.expect(promote, 1, "gave up after 10s", "The topics have been promoted", "Run the command again")
		r.expect("standby status"+east, 0, "read-only: orders, other")

		hang.Remove()
		r.expect(promote, 0, "the source is now the standby")
		r.must("produce orders"+west, "new")
	})
}

func TestAnInterruptedFailoverSaysThatAllTopicsHaveFailedOver(t *testing.T) {
	inRegions(t, func(t *testing.T, r regions) {
		r.loseBrokerOfOrders()
		code, text := r.runUntil(failover+" --to-checkpoint --no-save"+west, "waiting: ")
		if code != 1 || !strings.Contains(text, "2 of 2 topics failed over. Their partitions accept writes") {
			t.Errorf("exit code %d after an interrupt:\n%s", code, text)
		}
	})
}

func TestAFailbackThatEndsAfterItsPromotionSaysSo(t *testing.T) {
	inRegions(t, func(t *testing.T, r regions) {
		r.follow()
		r.must(failover+west, "")
		r.must(failback+" --no-switch", "")
		code, text := r.runUntil(failback, "finding where the clusters differ")
		if code != 1 || !strings.Contains(text, "The topics have been promoted") {
			t.Errorf("exit code %d after an interrupt:\n%s", code, text)
		}
		r.expect(failback, 0, "the source has the topics again")
	})
}
