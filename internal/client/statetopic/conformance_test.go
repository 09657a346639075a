package statetopic_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/test/memcluster"
)

// This file is the conformance suite: each case runs with every service of services_test.go.

func TestInstancesOnASingleNodeShareTheirState(t *testing.T) {
	forEach(t, nil, func(_ *testing.T, r *rig) {
		instances := []instance{r.start(), r.start()}
		var names []string
		var all sync.WaitGroup
		for i := range 6 {
			name := fmt.Sprint("item", i)
			names = append(names, name)
			all.Go(func() { r.note(instances[i%2].add(name)) })
		}
		all.Wait()
		for _, in := range append(instances, r.start()) {
			r.expectItems(in, names...)
		}
		settle()
		if reports := r.takeReports() + r.diagnosis(); reports != "[]" {
			r.T.Errorf("all is well, but the reports are %s", reports)
		}
	})
}

func TestANewTopicWaitsForItsBrokers(t *testing.T) {
	for _, setting := range []string{"default.replication.factor", "transaction.state.log.replication.factor"} {
		t.Run(setting, func(t *testing.T) {
			forEach(t, memcluster.Props{setting: "3"}, func(t *testing.T, r *rig) {
				if !r.service.fenced && setting != "default.replication.factor" {
					r.start("first") // it must not wait for transactions that it does not need
					return
				}
				added := make(chan error, 1)
				go func() {
					opened, err := r.open()
					if err == nil {
						err = opened.add("first")
					}
					added <- err
				}()
				r.awaitReport("waiting for brokers; start them, or lower "+setting, func() error { return nil })
				r.Join()
				r.Join()
				r.must(<-added)
				r.awaitISR(r.service.topic, 3)
			})
		})
	}
}

func TestANewTopicCountsAStoppedBroker(t *testing.T) {
	forEach(t, memcluster.Props{"ottla.rebalance.enable": "false"}, func(_ *testing.T, r *rig) {
		r.Join()
		away := r.Join()
		r.Stop(away)
		r.start("first")
		r.Start(away)
		r.awaitISR(r.service.topic, 3)
	})
}

func TestANewTopicDoesNotWaitForADrainingBroker(t *testing.T) {
	forEach(t, nil, func(_ *testing.T, r *rig) {
		r.Join()
		drain := []kadm.AlterConfig{{Name: "ottla.rebalance.task", Value: new("drain")}}
		leaving := r.Join()
		_, err := r.Admin().AlterBrokerConfigs(r.Context(), drain, leaving.ID)
		r.must(err)
		r.start("first")
		r.awaitISR(r.service.topic, 2)
	})
}

func TestTheDoctorFindsATopicWithTooFewReplicas(t *testing.T) {
	forEach(t, memcluster.Props{"default.replication.factor": "3"}, func(_ *testing.T, r *rig) {
		compacted := map[string]*string{"cleanup.policy": new("compact")}
		_, err := r.Admin().CreateTopic(r.Context(), 1, 1, compacted, r.service.topic)
		r.must(err)
		r.Join()
		r.Join()
		r.start("first")
		r.expectDiagnosis("topic " + r.service.topic + " holds the state of a service, but has 1 replica where the " +
			"brokers are configured for 3; add replicas with `ottla cluster reassign " + r.service.topic)
	})
}

func TestRetentionIsRejectedWithItsRepair(t *testing.T) {
	forEach(t, nil, func(_ *testing.T, r *rig) {
		r.CreateTopic(r.service.topic, 1, nil)
		repair := "`ottla config set topic " + r.service.topic + " cleanup.policy=compact`"
		opened, err := r.open()
		if err == nil {
			err = opened.add("first")
		}
		if !strings.Contains(fmt.Sprint(err), repair) {
			r.T.Errorf("got %v, want %s", err, repair)
		}
		r.expectDiagnosis(repair)

		r.set("cleanup.policy", "compact")
		r.expectItems(r.start("first"), "first")
	})
}

func TestALostCommitResponseIsNoError(t *testing.T) {
	forEach(t, nil, func(t *testing.T, r *rig) {
		if !r.service.fenced {
			return
		}
		opened := r.start("first")
		r.loseCommit.Store(true)
		r.must(opened.add("second"))
		if r.loseCommit.Load() {
			t.Error("no response was lost")
		}
		r.expectItems(opened, "first", "second")
	})
}

func TestALossIsReportedByRunningAndLaterInstances(t *testing.T) {
	for name, lose := range map[string]func(*rig, instance){
		"deleted records": func(r *rig, running instance) {
			end := r.end()
			r.must(running.add("second"))
			r.deleteBefore(end)
		},
		"deleted topic": func(r *rig, _ instance) { r.deleteTopic() },
		"recreated topic": func(r *rig, _ instance) {
			r.deleteTopic()
			r.CreateTopic(r.service.topic, 1, memcluster.Props{"cleanup.policy": "compact"})
		},
		"unclean election": loseInElection,
	} {
		t.Run(name, func(t *testing.T) {
			// The other topics must stay on the first node, which is never stopped.
			forEach(t, memcluster.Props{"ottla.rebalance.enable": "false"}, func(_ *testing.T, r *rig) {
				running := r.start("first")
				settle()
				lose(r, running)
				r.awaitLoss(running)
				settle()
				running.close()

				r.takeReports()
				r.awaitLoss(r.start())
			})
		})
	}
}

func (r *rig) awaitLoss(in instance) {
	r.T.Helper()
	r.awaitReport("topic "+r.service.topic+" was truncated or deleted: ", func() error {
		_, err := in.list()
		return err
	})
}

// loseInElection adds an item that only the first leader has.
func loseInElection(r *rig, running instance) { loseInElectionAfter(r, running, settle) }

// loseInElectionAfter calls before between the item and the election.
func loseInElectionAfter(r *rig, running instance, before func()) {
	topic := r.service.topic
	leader := r.Join()
	stale := r.Join()
	var move kadm.AlterPartitionAssignmentsReq
	move.Assign(topic, 0, []int32{leader.ID, stale.ID})
	_, err := r.Admin().AlterPartitionAssignments(r.Context(), move)
	r.must(err)
	r.set("unclean.leader.election.enable", "true")
	settle()
	r.Stop(stale)
	r.awaitISR(topic, 1)
	r.must(running.add("second"))
	before()
	r.Stop(leader)
	r.Start(stale)
}

func TestRecordsThatWereDeletedWhileNoInstanceRanAreReported(t *testing.T) {
	forEach(t, nil, func(_ *testing.T, r *rig) {
		before := r.start("first")
		end := r.end()
		r.must(before.add("second"))
		before.close()
		r.deleteBefore(end)
		r.awaitLoss(r.start())
		r.expectDiagnosis(fmt.Sprintf("`echo ottla-state-loss=%d | ottla produce %s ", end, r.service.topic))

		gap := statetopic.Gap{Topic: r.service.topic, Removed: end}
		r.must(r.Client().ProduceSync(r.Context(), gap.Accept()).FirstErr())
		if r.service.name == "iceberg" {
			return // it counts its entries, and so knows that they are missing
		}
		settle()
		r.takeReports()
		r.expectItems(r.start("third"), "second", "third")
		settle()
		if reports := r.takeReports() + r.diagnosis(); reports != "[]" {
			r.T.Errorf("the loss is accepted, but the reports are %s", reports)
		}
	})
}

// The remaining cases concern one service.

func TestConnectReportsATopicThatWasDeletedWhileNoWorkerRan(t *testing.T) {
	connect := services()[1]
	runWith(t, connect, nil, func(t *testing.T, r *rig) {
		r.start("first").close()
		settle()
		if reports := r.takeReports(); strings.Contains(reports, "truncated or deleted") {
			t.Fatalf("a new topic is reported: %s", reports)
		}
		r.deleteTopic()
		r.awaitLoss(r.start())
		r.expectDiagnosis("connect-status has records")
		r.expectDiagnosis("accept the loss with `echo ottla-state-loss=0 | ottla produce connect-configs ")
	})
}

func TestARegistryForThreeBrokersStartsOnOneAndGrows(t *testing.T) {
	runWith(t, services()[0], nil, func(_ *testing.T, r *rig) {
		r.registry = map[string]string{"kafkastore.topic.replication.factor": "3"}
		r.start("first")
		r.Join()
		r.Join()
		r.awaitISR("_schemas", 3)
		r.awaitISR("__ottla_registry_ids-_schemas", 3)
	})
}

func TestSQLKeepsAcceptingACatalogWithUnlimitedRetention(t *testing.T) {
	runWith(t, services()[2], nil, func(_ *testing.T, r *rig) {
		r.CreateTopic(r.service.topic, 3, memcluster.Props{"retention.ms": "-1"})
		r.expectItems(r.start("first"), "first")
		settle()
		if reports := r.takeReports() + r.diagnosis(); reports != "[]" {
			r.T.Errorf("the topic is safe, but the reports are %s", reports)
		}
	})
}

func TestSQLReportsADeletedCatalogWithoutARunner(t *testing.T) {
	runWith(t, services()[2], nil, func(_ *testing.T, r *rig) {
		opened := r.start("first")
		settle()
		opened.close()
		r.deleteTopic()
		r.awaitLoss(opened)
		r.expectDiagnosis("`ottla topic undelete _ottla_sql`")
		r.must(opened.add("second")) // creates the catalog again
		r.takeReports()
		r.awaitLoss(opened)
	})
}
