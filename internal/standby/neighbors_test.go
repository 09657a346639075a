package standby_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/restore"
)

// This file tries standbys together with tiering, backups, undelete, share groups and reassignments.

// withStores returns the properties of clusters that each have an object store.
func withStores() memcluster.Props {
	return memcluster.Props{
		"ottla.tier.url":                      "s3://tier",
		"remote.log.storage.system.enable":    "true",
		"remote.log.manager.task.interval.ms": "1000",
		"log.retention.check.interval.ms":     "1000",
		"log.initial.task.delay.ms":           "0",
	}
}

func numbered(s *standbytest.Site) *tiertest.Cluster { return &tiertest.Cluster{Cluster: s.Cluster} }

func control(s *standbytest.Site) *standbyctl.Cluster {
	return standbyctl.New(s.Client(kgo.RequestTimeoutOverhead(time.Minute)), admin.Options{})
}

// verify expects that all mirrors equal the source, and have a number of records.
func verify(s *standbytest.Site, want int64) {
	s.T.Helper()
	results, err := control(s).Verify(s.Context(), name, nil, func(standbyctl.VerifyProgress) {})
	must(s.T, err)
	for _, r := range results {
		want -= r.Records
	}
	differs := func(r standbyctl.Verified) bool { return r.Different > 0 || r.Error != "" }
	if want != 0 || slices.ContainsFunc(results, differs) {
		s.T.Errorf("%d records were not compared: %+v", want, results)
	}
}

// awaitUploads waits until the leader of "orders" has only the store for the records below an offset.
func awaitUploads(s *standbytest.Site, below int64) {
	s.T.Helper()
	wait.Until(s.T, "local retention", func() bool {
		return numbered(s).Offset("orders", 0, tiertest.EarliestLocal) >= below
	})
}

// savedRecords is a standbyctl.Saver.
type savedRecords struct{ count int }

func (s *savedRecords) Add(*kgo.Record) error {
	s.count++
	return nil
}

func (*savedRecords) Commit() error { return nil }

func TestTieredTopicFailsOverAndBack(t *testing.T) {
	withPair(t, 2, withStores(), func(t *testing.T, p *standbytest.Pair) {
		a := numbered(p.A)
		b := numbered(p.B)
		a.CreateTopic("orders", 1, tiertest.Tiered())
		a.Produce("orders", 0, 0, 80)
		awaitUploads(p.A, 60)
		def := p.B.Standby(name, p.A)
		def.TopicConfigs = tiertest.Tiered()
		p.B.MustCreate(standbyop.CreateRequest{Standby: def})
		p.B.AwaitCheckpoint(name)
		awaitUploads(p.B, 60)
		verify(p.B, 80)

		p.Cut(true)
		a.Produce("orders", 0, 1000, 1040)
		awaitUploads(p.A, 100)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		b.Produce("orders", 0, 80, 130)
		awaitUploads(p.B, b.Offset("orders", 0, tiertest.Latest)-20)
		b.Expect("orders", 0, 0, 130)

		p.Cut(false)
		pair := standbyctl.Pair{Name: name, Standby: control(p.B), Source: control(p.A), Wait: time.Minute}
		pair.DefaultReverse = p.A.Standby(name, p.B).Client
		var saved savedRecords
		_, err := pair.Failback(p.B.Context(), standbyctl.FailbackRequest{Saver: &saved, Execute: true})
		must(t, err)
		equal(t, "saved records", saved.count, 40)
		a.Produce("orders", 0, 130, 170)
		p.B.AwaitCheckpoint(name)
		for _, s := range []*standbytest.Site{p.A, p.B} {
			awaitUploads(s, a.Offset("orders", 0, tiertest.Latest)-20)
			numbered(s).Expect("orders", 0, 0, 170)
		}
		verify(p.B, 170)
	})
}

func backUp(s *standbytest.Site) {
	s.T.Helper()
	_, err := backupop.Run(s.Context(), s.Client(), nil)
	must(s.T, err)
}

// restoreInPlace replaces a site with its last backup, at the same addresses.
func restoreInPlace(s *standbytest.Site) {
	s.T.Helper()
	for _, n := range s.Nodes {
		n.Kill()
		n.Disk = vfs.NewMem()
	}
	for _, n := range s.Nodes {
		settings, _, err := config.Load(n.Properties())
		must(s.T, err)
		req := &restore.Request{Store: s.Store, FS: n.Disk, Settings: settings, SameStore: true}
		plan, err := restore.Claim(s.Context(), req)
		must(s.T, err)
		_, err = plan.Execute(s.Context(), nil)
		must(s.T, err)
	}
	s.Start(s.Nodes...)
}

func TestBackupsOfTheSourceAndCutsDoNotDisturbEachOther(t *testing.T) {
	withPair(t, 2, withStores(), func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("debit", 1, nil)
		p.A.CreateTopic("credit", 1, nil)
		transact(p.A, "first", "debit", "credit")
		p.B.Follow(name, p.A)
		// The brokers of the source are far apart, so that the freezes last and overlap.
		p.A.Net.SetDelay(func(from, to string) time.Duration {
			if from == to || from == memcluster.ClientHost || to == memcluster.ClientHost {
				return 0
			}
			return 20 * time.Millisecond
		})
		var cuts sync.WaitGroup
		done := make(chan struct{})
		client := p.A.Client()
		cuts.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-time.After(50 * time.Millisecond):
				}
				req := standbyop.CutRequest{Topics: []string{"debit", "credit"}}
				_, err := operation.Call[standbyop.CutResponse](p.A.Context(), client, standbyop.Cut, req)
				if err != nil {
					t.Errorf("a cut has failed: %v", err)
				}
			}
		})
		for i := range 4 {
			transact(p.A, fmt.Sprint(i), "debit", "credit")
			backUp(p.A)
			equal(t, "instant", p.B.AwaitCheckpoint(name).Checkpoint.Instant, true)
		}
		close(done)
		cuts.Wait()
		restoreInPlace(p.A)
		for _, topic := range []string{"debit", "credit"} {
			equal(t, topic, records(p.A, topic, 0), "0=first 2=0 4=1 6=2 8=3")
			equal(t, "the copy of "+topic, records(p.B, topic, 0), "0=first 2=0 4=1 6=2 8=3")
		}
	})
}

func TestRestoredStandbyHasItsCopiesAsOrdinaryTopics(t *testing.T) {
	withPair(t, 1, withStores(), func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		transact(p.A, "whole", "orders")
		begin(p.A, "open", "open", "orders")
		produce(p.A, "orders", 0, "plain")
		commit(p.A, "billing", "orders", 1)
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		backUp(p.B)
		restoreInPlace(p.B)
		transact(p.B, "new", "orders")
		wait.Until(t, "the marker", func() bool { return records(p.B, "orders", 0) == "0=whole 3=plain far=new" })
		equal(t, "offset", committed(p.B, "billing", "orders"), 1)
		equal(t, "health", partOf(p.B.Node(1)), condition.Part{})
	})
}

func TestRestoredSourceIsCopiedOnlyByANewStandby(t *testing.T) {
	withPair(t, 1, withStores(), func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a")
		begin(p.A, "open", "open", "orders")
		commit(p.A, "billing", "orders", 1)
		backUp(p.A)
		produce(p.A, "orders", 0, "lost")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		restoreInPlace(p.A)
		produce(p.A, "orders", 0, "b")

		status := awaitState(p.B, condition.Failed, "another cluster")
		mentions(t, "fix", []string{status.Fix}, "standby failover dr", "standby delete dr --delete-topics")
		_, err := p.B.Resync(standbyop.ResyncRequest{Name: name, All: true, Execute: true})
		mentions(t, "resync", []string{fmt.Sprint(err)}, "another cluster")
		plan, err := p.B.Create(standbyop.CreateRequest{Standby: p.B.Standby(name, p.A), Execute: true})
		must(t, err)
		mentions(t, "problems", plan.Problems, "cannot get another source")
		equal(t, "end of the copy", numbered(p.B).Offset("orders", 0, tiertest.Latest), 3)

		_, err = p.B.Delete(standbyop.DeleteRequest{Name: name, DeleteTopics: true, Execute: true})
		must(t, err)
		plan, err = p.B.Create(standbyop.CreateRequest{Standby: p.B.Standby(name, p.A), Execute: true})
		must(t, err)
		mentions(t, "problems", plan.Problems, "ottla topic delete orders --erase")
		erase(p.B, "orders")
		equal(t, "offsets to copy", p.B.Follow(name, p.A).Topics[0].Offsets, 3)
		p.B.AwaitCheckpoint(name)
		equal(t, "records", records(p.B, "orders", 0), "0=a far=b")
		verify(p.B, 3)

		sourceEnd := numbered(p.A).Offset("orders", 0, tiertest.Latest)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		produce(p.B, "orders", 0, "c")
		equal(t, "records", records(p.B, "orders", 0), "0=a far=b far=c")
		equal(t, "a second gap", numbered(p.B).Offset("orders", 0, tiertest.Latest) > sourceEnd+1<<30, true)
		equal(t, "offset", committed(p.B, "billing", "orders"), 1)
	})
}

func erase(s *standbytest.Site, topic string) {
	s.T.Helper()
	_, err := standbytest.Call[json.RawMessage](s, trash.EraseOperation, trash.EraseRequest{Name: topic})
	must(s.T, err)
}

func undelete(s *standbytest.Site, topic string) {
	s.T.Helper()
	wait.For(s.T, "the undeletion", func() error {
		req := trash.UndeleteRequest{Name: topic}
		_, err := standbytest.Call[trash.UndeleteResponse](s, trash.UndeleteOperation, req)
		return err
	})
}

func TestTopicThatTheSourceUndeletesIsCopiedOn(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a")
		commit(p.A, "billing", "orders", 1)
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		remove := func() {
			_, err := p.A.Admin().DeleteTopic(p.A.Context(), "orders")
			must(t, err)
		}
		resync := func() standbyop.ResyncPlan {
			plan, err := p.B.Resync(standbyop.ResyncRequest{Name: name, Execute: true})
			must(t, err)
			return plan
		}
		expect := func(value, want string) {
			t.Helper()
			produce(p.A, "orders", 0, value)
			awaitState(p.B, condition.Working, "")
			p.B.AwaitCheckpoint(name)
			equal(t, "records", records(p.B, "orders", 0), want)
			equal(t, "offset", committed(p.B, "billing", "orders"), 1)
		}

		remove()
		undelete(p.A, "orders") // before the standby is sure of the deletion
		expect("b", "0=a 1=b")

		remove()
		awaitWarning(p.B, "whose copies are kept: orders")
		undelete(p.A, "orders")
		awaitState(p.B, condition.Degraded, "has undeleted it; `ottla standby resync` continues the copy")
		equal(t, "discarded", resync().Partitions[0].Range, mirror.Range{First: 2, End: 2})
		expect("c", "0=a 1=b 2=c")

		remove()
		awaitWarning(p.B, "whose copies are kept: orders")
		equal(t, "dropped", fmt.Sprint(resync().Dropped), "[orders]")
		undelete(p.A, "orders")
		awaitState(p.B, condition.Degraded, "ottla topic delete orders --erase")
		undelete(p.B, "orders")
		produce(p.B, "orders", 0, "local")
		equal(t, "the dropped mirror", records(p.B, "orders", 0), "0=a 1=b 2=c 3=local")
		awaitState(p.B, condition.Degraded, "both clusters have a topic with this name")

		_, err := p.B.Admin().DeleteTopic(p.B.Context(), "orders")
		must(t, err)
		erase(p.B, "orders")
		expect("d", "0=a 1=b 2=c 3=d")
	})
}

func configureGroup(s *standbytest.Site, group, key, value string) {
	s.T.Helper()
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}},
	}}}
	resp, err := req.RequestWith(s.Context(), s.Client())
	must(s.T, err)
	must(s.T, kerr.ErrorForCode(resp.Resources[0].ErrorCode))
	pass(time.Second)
}

// work has the share group "workers" take a number of jobs, and reject those whose names start with "bad".
func work(s *standbytest.Site, count int) (done []string) {
	s.T.Helper()
	worker := s.Client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	defer worker.Close()
	ctx := s.Context()
	for len(done) < count {
		fetches := worker.PollFetches(ctx)
		must(s.T, ctx.Err())
		for _, r := range fetches.Records() {
			done = append(done, string(r.Value))
			if strings.HasPrefix(string(r.Value), "bad") {
				r.Ack(kgo.AckReject)
			} else {
				r.Ack(kgo.AckAccept)
			}
		}
		must(s.T, worker.FlushAcks(ctx))
	}
	return done
}

func TestShareGroupKeepsItsPlaceAndItsDeadLettersInAFailover(t *testing.T) {
	props := memcluster.Props{
		"share.coordinator.state.topic.num.partitions":     "1",
		"share.coordinator.state.topic.replication.factor": "1",
	}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("jobs", 1, nil)
		p.A.CreateTopic("dlq.jobs", 1, memcluster.Props{"errors.deadletterqueue.group.enable": "true"})
		configureGroup(p.A, "workers", "share.auto.offset.reset", "earliest")
		configureGroup(p.A, "workers", "errors.deadletterqueue.topic.name", "dlq.jobs")
		configureGroup(p.A, "workers", "errors.deadletterqueue.copy.record.enable", "true")
		awaitLetters := func(s *standbytest.Site, want string) {
			t.Helper()
			wait.Until(t, "the dead letters "+want, func() bool { return records(s, "dlq.jobs", 0) == want })
		}
		produce(p.A, "jobs", 0, "good1", "bad1")
		work(p.A, 2)
		awaitLetters(p.A, "0=bad1")
		produce(p.A, "jobs", 0, "bad2")
		begin(p.A, "open", "bad, and aborted", "jobs")
		configureGroup(p.A, "workers", "share.isolation.level", "read_committed")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		awaitState(p.B, condition.Working, "")

		p.Cut(true)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		produce(p.B, "jobs", 0, "good2", "bad3")
		equal(t, "jobs", fmt.Sprint(work(p.B, 3)), "[bad2 good2 bad3]")
		awaitLetters(p.B, "0=bad1 far=bad2 far=bad3")
		produce(p.B, "jobs", 0, "good3")
		equal(t, "later jobs", fmt.Sprint(work(p.B, 1)), "[good3]")
	})
}

func TestMirrorMovesToANewBrokerAndFailsOverThere(t *testing.T) {
	props := memcluster.Props{"log.roll.ms": "1000", "log.cleaner.backoff.ms": "500", "log.initial.task.delay.ms": "0"}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		configs := memcluster.Props{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
		p.A.CreateTopic("orders", 1, configs)
		write := func(s *standbytest.Site, client *kgo.Client, key, value string) {
			record := &kgo.Record{Topic: "orders", Key: []byte(key), Value: []byte(value)}
			must(t, client.ProduceSync(s.Context(), record).FirstErr())
		}
		write(p.A, producer(p.A), "a", "1")
		open := begin(p.A, "open", "")
		write(p.A, open, "b", "2")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)

		joined := join(p.B)
		var move kadm.AlterPartitionAssignmentsReq
		move.Assign("orders", 0, []int32{joined.ID})
		moved, err := p.B.Admin().AlterPartitionAssignments(p.B.Context(), move)
		must(t, errors.Join(err, moved.Error()))
		wait.Until(t, "the move", func() bool { return p.B.Leader("orders", 0) == joined })
		must(t, open.EndTransaction(p.A.Context(), kgo.TryCommit))
		write(p.A, producer(p.A), "c", "3")
		p.B.AwaitCheckpoint(name)
		awaitState(p.B, condition.Working, "")
		verify(p.B, 3)

		write(p.A, producer(p.A), "a", "after the instant")
		wait.Until(t, "the copy", func() bool { return strings.Contains(records(p.B, "orders", 0), "after") })
		p.Cut(true)
		pass(time.Minute)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		write(p.B, producer(p.B), "d", "4")
		equal(t, "records", records(p.B, "orders", 0), "0=1 1=2 3=3 far=4")
	})
}
