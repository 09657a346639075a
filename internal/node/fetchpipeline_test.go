package node_test

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/sys/vfs"
)

// replicaPair is a topic "t" that broker 1 leads and broker 2 follows, with one committed record.
type replicaPair struct {
	*cluster
	c            client
	id           model.UUID
	leaderDisk   vfs.FS
	followerDisk *vfs.Injected
	changes      func() int32 // the partition epoch
}

func withReplicaPair(t *testing.T, leader, follower map[string]string, run func(*testing.T, *replicaPair)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		p := &replicaPair{cluster: f, leaderDisk: vfs.NewMem(), followerDisk: vfs.Inject(vfs.NewMem())}
		defer f.Stop(f.controller(nil, nil))
		one := f.broker(1, p.leaderDisk, maps.Clone(leader))
		defer f.Stop(one)
		defer f.Stop(f.broker(2, p.followerDisk, maps.Clone(follower)))
		defer p.followerDisk.Clear()
		p.c = f.dial("b1:9092")
		defer p.c.c.Close()
		f.create(p.c, "t", 1, 2)
		f.isr(p.c, "t", 1, 2)
		f.put(p.c, "t", "first")
		topic, _ := one.Image().Topic("t")
		p.id = topic.ID
		p.changes = func() int32 {
			topic, _ := one.Image().Topic("t")
			partition, _ := topic.Partition(0)
			return partition.PartitionEpoch
		}
		run(t, p)
	})
}

// write produces a record with acks=1, and lets replication proceed as far as it can without time passing.
func (p *replicaPair) write(value string) {
	p.T.Helper()
	if code := p.c.produce("t", 1, build(plain(), value)).ErrorCode; code != 0 {
		p.T.Fatalf("produce: error %d", code)
	}
	synctest.Wait()
}

func (p *replicaPair) wantHigh(want int64) {
	p.T.Helper()
	synctest.Wait()
	if got := do[*kmsg.ListOffsetsResponse](p.c, latest("t"), 7).Topics[0].Partitions[0].Offset; got != want {
		p.T.Errorf("the high watermark is %d, want %d", got, want)
	}
}

// copied reports whether the follower's segment equals the leader's.
func (p *replicaPair) copied() bool {
	read := func(disk vfs.FS) []byte {
		data, err := vfs.ReadFile(disk, firstSegment, 1<<30)
		if err != nil {
			p.T.Fatal(err)
		}
		return data
	}
	return bytes.Equal(read(p.leaderDisk), read(p.followerDisk))
}

func TestRecordsFlowDuringAFollowersSyncButAreNotCommitted(t *testing.T) {
	off := map[string]string{"ottla.replica.fetch.max.in.flight": "1"}
	for _, c := range []struct {
		name             string
		leader, follower map[string]string
		flows            bool
	}{
		{name: "pipeline", flows: true},
		{name: "leader without", leader: off},
		{name: "follower without", follower: off},
	} {
		t.Run(c.name, func(t *testing.T) {
			withReplicaPair(t, c.leader, c.follower, func(t *testing.T, p *replicaPair) {
				hung := p.followerDisk.Add(vfs.Rule{Kind: vfs.OpSync, Path: firstSegment, Hang: true})
				p.write("a")
				p.write("b")
				if got := p.copied(); got != c.flows {
					t.Errorf("the follower has the second record during the sync of the first: %v", got)
				}
				p.wantHigh(1)
				time.Sleep(1200 * time.Millisecond) // the follower gives up waiting, and sends further requests
				p.wantHigh(1)
				hung.Remove()
				time.Sleep(time.Second)
				p.wantHigh(3)
			})
		})
	}
}

func TestAPipelinedFollowerStaysInSyncUnderSteadyLoad(t *testing.T) {
	props := map[string]string{"replica.lag.time.max.ms": "1000"}
	withReplicaPair(t, props, props, func(t *testing.T, p *replicaPair) {
		p.followerDisk.Add(vfs.Rule{Kind: vfs.OpSync, Path: firstSegment, Delay: 47 * time.Millisecond})
		before := p.changes()
		for range 600 {
			p.write("x")
			time.Sleep(5 * time.Millisecond)
		}
		if n := p.changes() - before; n != 0 {
			t.Errorf("the ISR changed %d times", n)
		}
	})
}

func TestAnIdleFollowerGetsTheWholeLagLimitAndNoMore(t *testing.T) {
	const lag = 4 * time.Second
	props := map[string]string{"replica.lag.time.max.ms": fmt.Sprint(lag.Milliseconds())}
	withReplicaPair(t, props, props, func(t *testing.T, p *replicaPair) {
		before := p.changes()
		hang := vfs.Rule{Kind: vfs.OpSync, Path: firstSegment, Hang: true}
		for range 5 {
			time.Sleep(2 * lag)
			hung := p.followerDisk.Add(hang)
			p.write("x")
			time.Sleep(lag/2 + 100*time.Millisecond) // includes a check for lagging followers
			hung.Remove()
		}
		time.Sleep(2 * lag)
		if n := p.changes() - before; n != 0 {
			t.Fatalf("the ISR changed %d times", n)
		}
		p.followerDisk.Add(hang)
		p.write("x")
		time.Sleep(lag + lag/2 + 100*time.Millisecond)
		if n := p.changes() - before; n != 1 {
			t.Errorf("the ISR changed %d times after the follower's disk had hung, want once", n)
		}
	})
}

// The response after a failed append is already on its way, and continues after the records that failed.
func TestAFailedAppendLeavesNoGapInAPipeline(t *testing.T) {
	withReplicaPair(t, nil, nil, func(t *testing.T, p *replicaPair) {
		full := p.followerDisk.Add(vfs.Rule{
			Kind:  vfs.OpWrite,
			Path:  firstSegment,
			Times: 1,
			Delay: 10 * time.Millisecond,
			Err:   syscall.ENOSPC,
		})
		p.write("a")
		p.write("b")
		time.Sleep(20 * time.Second)
		if full.Hits() != 1 || !p.copied() {
			t.Errorf("the follower's log differs after %d failed writes", full.Hits())
		}
	})
}

// A long chunk ends at an index entry, which has a batch's last offset instead of its base offset.
func TestAPipelineContinuesAfterAResponseThatReachedItsSizeLimit(t *testing.T) {
	props := map[string]string{"replica.fetch.max.bytes": "200000"}
	withReplicaPair(t, nil, props, func(t *testing.T, p *replicaPair) {
		hung := p.followerDisk.Add(vfs.Rule{Kind: vfs.OpSync, Path: firstSegment, Hang: true})
		for i := range 100 {
			p.c.produce("t", 1, build(plain(), fmt.Sprint(i), strings.Repeat("x", 10_000), "z"))
		}
		hung.Remove()
		p.wantHigh(301)
		if !p.copied() {
			t.Error("the follower's log differs")
		}
	})
}

func TestALeaderIgnoresAcknowledgementsOfRecordsThatItHasNotSent(t *testing.T) {
	withReplicaPair(t, nil, nil, func(t *testing.T, p *replicaPair) {
		p.followerDisk.Add(vfs.Rule{Kind: vfs.OpSync, Path: firstSegment, Hang: true})
		p.write("a")
		c := p.dial("b1:9092")
		defer c.c.Close()
		position := func(offset int64, lastEpoch int32) {
			req := pipelineRequest(nil)
			req.Topics = fetchRequest("t", p.id, offset).Topics
			req.Topics[0].Partitions[0].CurrentLeaderEpoch = 0
			req.Topics[0].Partitions[0].LastFetchedEpoch = lastEpoch
			do[*kmsg.FetchResponse](c, req, 17)
		}
		acknowledge := func(offset model.Offset) {
			ack := replication.Ack{Partition: model.TopicIDPartition{ID: p.id}, Durable: offset}
			do[*kmsg.FetchResponse](c, pipelineRequest(ack.AppendTo(nil)), 17)
		}
		do[*kmsg.FetchResponse](c, pipelineRequest(nil), 17)
		acknowledge(2) // without a position
		position(5, 0)
		acknowledge(2) // after a divergence
		position(1, 0)
		acknowledge(3) // beyond the response
		p.wantHigh(1)
		acknowledge(2)
		p.wantHigh(2)
	})
}

func TestReauthenticationDoesNotWaitBehindAPipeline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := start(t, nil, withSASL(nil)).secure(config.Plain, "alice", "wonder land")
		if err != nil {
			t.Fatal(err)
		}
		req := pipelineRequest(nil)
		if do[*kmsg.FetchResponse](c, req, 17).UnknownTags.Len() == 0 {
			t.Fatal("the broker refuses a pipeline")
		}
		req.MaxWaitMillis = 500
		for range 2 {
			if err := c.c.Send(t.Context(), req, func([]byte) {}); err != nil {
				t.Fatal(err)
			}
		}
		began := time.Now()
		do[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"}, 1)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the request waited %v of fake time", waited)
		}
	})
}

// pipelineRequest returns a request of broker 2 that does not wait.
func pipelineRequest(acks []byte) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaState.ID = 2
	req.UnknownTags.Set(ottlatag.FetchPipeline, acks)
	return req
}
