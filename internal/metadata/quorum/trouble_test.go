package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

func TestAFullDiskDelaysDecisionsAndLosesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		n := startNode(t, testConfig(fs, 1, 1))
		joinBroker(n, 1, 1)
		fs.SetSpace(1)
		var acknowledged atomic.Int32
		done := make(chan struct{})
		const count = 40
		go func() {
			defer close(done)
			for i := range count {
				req := createTopics(fmt.Sprint("t", i))
				req.Topics[0].NumPartitions = 100
				resp, err := n.q.Do(context.Background(), req, controller.Requester{})
				if err != nil || resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode != 0 {
					t.Errorf("topic %d: %v %+v", i, err, resp)
				}
				acknowledged.Add(1)
			}
		}()
		time.Sleep(5 * time.Second)
		if got := acknowledged.Load(); got == count {
			t.Error("everything was decided on a full disk")
		} else if st := n.q.Status(); !st.Active {
			t.Errorf("status %+v", st)
		}
		fs.SetSpace(1 << 30)
		<-done
		if got := n.q.Metadata().Image().NumTopics(); got != count {
			t.Errorf("%d topics of %d", got, count)
		}
		n.close()
	})
}

// A leader with a full disk does not stop the other voters from committing.
func TestALeaderWhoseDiskIsFullGivesUpTheLead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := formed(t, 3, nil)
		lead := awaitActive(t, nodes)
		joinBroker(lead.testNode, 7, 1)
		lead.fs.SetSpace(1)
		large := createTopics("large")
		large.Topics[0].NumPartitions = 5000
		go func() { _, _ = lead.q.Do(t.Context(), large, controller.Requester{}) }() // the outcome of this request is unknown
		next := awaitActive(t, others(nodes, lead))
		if r := do[*kmsg.CreateTopicsResponse](next.testNode, createTopics("one")); r.Topics[0].ErrorCode != 0 {
			t.Errorf("error %d", r.Topics[0].ErrorCode)
		}
		lead.fs.SetSpace(1 << 30)
		wait.Until(t, "the old leader to catch up", func() bool {
			return len(topicNames(lead.q.Metadata().Image())) == 2
		})
		for _, n := range nodes {
			n.kill()
		}
	})
}

func TestAFailedSyncEndsTheQuorum(t *testing.T) {
	fs := vfs.Inject(vfs.NewMem())
	n := startNode(t, testConfig(fs, 1, 1))
	joinBroker(n, 1, 1)
	fs.Add(vfs.Rule{Kind: vfs.OpSync, Path: "/data/__cluster_metadata-0/raft/*.log", Err: syscall.EIO})
	ctx, cancel := within(t)
	defer cancel()
	if resp, err := n.q.Do(ctx, createTopics("x"), controller.Requester{}); !errors.Is(err, ErrClosed) {
		t.Errorf("answered %v, %v after a failed sync", resp, err)
	}
	if err := <-n.done; !errors.Is(err, storage.ErrFailed) {
		t.Errorf("run ended with %v", err)
	}
	_ = n.q.Close()
}

func TestAnIdleNodeWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		cfg := testConfig(fs, 1, 1)
		cfg.MaxIdle = 500 * time.Millisecond
		n := startNode(t, cfg)
		epoch := joinBroker(n, 1, 1)
		hb := kmsg.NewPtrBrokerHeartbeatRequest()
		hb.BrokerID = 1
		hb.BrokerEpoch = epoch
		hb.CurrentMetadataOffset = 1 << 40
		live := func() {
			for range 60 {
				do[*kmsg.BrokerHeartbeatResponse](n, hb)
				time.Sleep(2 * time.Second)
			}
		}
		live() // wait until storage has closed the idle logs
		var mu sync.Mutex
		var ops []string
		fs.OnOp(func(op vfs.Op) {
			mu.Lock()
			defer mu.Unlock()
			ops = append(ops, op.String())
		})
		end := n.q.Metadata().HighWatermark()
		live()
		fs.OnOp(nil)
		mu.Lock()
		defer mu.Unlock()
		if len(ops) > 0 {
			t.Errorf("%d changes of the disk: %q", len(ops), ops)
		}
		if got := n.q.Metadata().HighWatermark(); got != end {
			t.Errorf("high watermark went from %d to %d", end, got)
		}
		n.close()
	})
}

func TestAnObserverSeesTheHighWatermarkMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig(vfs.NewMem(), 1, 1)
		cfg.MaxIdle = 500 * time.Millisecond
		n := startNode(t, cfg)
		joinBroker(n, 1, 1)
		m := n.q.Metadata()
		from := m.HighWatermark()
		for range 20 {
			n.q.Observe(7, model.UUID{7}, m.HighWatermark())
			time.Sleep(500 * time.Millisecond)
		}
		moved := m.HighWatermark() - from
		if moved < 15 || moved > 21 {
			t.Errorf("moved by %d in 20 intervals", moved)
		}
		if o := n.q.Observers(); len(o) != 1 || o[0].ID != 7 || o[0].CaughtUp.IsZero() {
			t.Errorf("observers %+v", o)
		}
		time.Sleep(time.Minute) // the observer stops fetching
		from = m.HighWatermark()
		time.Sleep(time.Minute)
		if moved := m.HighWatermark() - from; moved > 1 { // one record may fence the silent broker
			t.Errorf("moved by %d without observers", moved)
		}
		n.close()
	})
}

func TestSnapshotsComeByTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig(vfs.NewMem(), 1, 1)
		cfg.SnapshotInterval = time.Hour
		n := startNode(t, cfg)
		joinBroker(n, 1, 1)
		time.Sleep(50 * time.Minute)
		if id, ok := n.q.Metadata().LatestSnapshot(); ok {
			t.Errorf("snapshot %s too early", id)
		}
		time.Sleep(20 * time.Minute)
		first, ok := n.q.Metadata().LatestSnapshot()
		if !ok {
			t.Fatal("no snapshot")
		}
		time.Sleep(3 * time.Hour) // no records are written, so no snapshot is due
		if id, _ := n.q.Metadata().LatestSnapshot(); id != first {
			t.Errorf("snapshot %s after %s although nothing changed", id, first)
		}
		snap, err := n.q.Metadata().OpenSnapshot(first)
		if err != nil {
			t.Fatal(err)
		}
		var broken error
		found := map[int16]bool{}
		for r := range snapshotRecords(snap, snap.Size, testCodecs, new(loggedQuorum), &broken) {
			found[r.Type()] = true
		}
		if broken != nil || !found[record.TypeFeatureLevel] || !found[record.TypeRegisterBroker] {
			t.Errorf("snapshot with %v: %v", found, broken)
		}
		if err := snap.Close(); err != nil {
			t.Error(err)
		}
		info, err := cfg.FS.Stat(snapshotName(n.q.dir, first))
		if err != nil || info.Mode().Perm() != 0o400 {
			t.Errorf("%v, %v", info.Mode(), err)
		}
		n.close()
	})
}

// A leader whose address refuses connections is replaced without waiting for an
// election timeout.
func TestARefusedLeaderIsReplacedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 3, 3)
		for _, n := range s.nodes {
			s.start(n)
		}
		leader := func() *simNode {
			for _, n := range s.nodes {
				if q := s.alive(n); q != nil && q.Status().Active {
					return n
				}
			}
			return nil
		}
		for leader() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(2 * time.Second)
		old := leader()
		s.crash(old) // takes 200 ms
		begin := time.Now()
		for _, n := range s.nodes {
			if q := s.alive(n); q != nil {
				q.Refused(voter(old.id))
			}
		}
		for leader() == nil {
			time.Sleep(time.Millisecond)
		}
		if took := time.Since(begin); took > 300*time.Millisecond {
			t.Errorf("a new leader after %v", took)
		}
		s.settle()
	})
}

func TestCallsWithoutALeaderWaitAndThenLearnWhoLeads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 4, 3)
		s.start(s.nodes[0])
		errs := make(chan error, 1)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		go func() {
			_, err := s.nodes[0].run.q.Do(ctx, createTopics("x"), controller.Requester{})
			errs <- err
		}()
		if err := <-errs; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("alone of three: %v", err)
		}
		cancel()
		s.start(s.nodes[1])
		s.start(s.nodes[2])
		time.Sleep(10 * time.Second)
		for _, n := range s.nodes {
			st := n.run.q.Status()
			_, err := n.run.q.Do(context.Background(), createTopics(fmt.Sprint("t", n.id)), controller.Requester{})
			var not *NotLeaderError
			if st.Leader == model.NodeID(n.id) {
				if err != nil {
					t.Errorf("leader: %v", err)
				}
			} else if !errors.As(err, &not) || not.Leader != st.Leader || not.Epoch != st.Epoch {
				t.Errorf("node %d: %v, leader is %d in epoch %d", n.id, err, st.Leader, st.Epoch)
			}
		}
		s.settle()
	})
}

// A newly elected leader with a slow disk can transfer leadership before becoming the active
// controller. This transfer is necessary when the node is shutting down or its disk is full.
func TestLeaderCanResignBeforeItIsActive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := formed(t, 3, func(c *Config) {
			slow := vfs.Inject(c.FS)
			slow.Add(vfs.Rule{Kind: vfs.OpSync, Delay: 300 * time.Millisecond})
			c.FS = slow
		})
		var lead *netNode
		// The state lasts for one sync, which the growing intervals of package wait could miss.
		for start := time.Now(); lead == nil; time.Sleep(time.Millisecond) {
			if time.Since(start) > wait.Limit {
				t.Fatal("no leader was seen before it became active")
			}
			i := slices.IndexFunc(nodes, func(n *netNode) bool {
				s := n.q.Status()
				return s.Leader == n.q.self.ID && !s.Active
			})
			if i >= 0 {
				lead = nodes[i]
			}
		}
		time.Sleep(150 * time.Millisecond) // the others have responded to a heartbeat
		lead.q.Resign(t.Context())
		awaitActive(t, nodes)
		for _, n := range nodes {
			n.kill()
		}
	})
}

// createLarge returns a request for a topic with the given number of configs, each with a value of
// size bytes.
func createLarge(name string, configs, size int) *kmsg.CreateTopicsRequest {
	req := createTopics(name)
	value := strings.Repeat("x", size)
	for i := range configs {
		c := kmsg.NewCreateTopicsRequestTopicConfig()
		c.Name = fmt.Sprint("k", i)
		c.Value = &value
		req.Topics[0].Configs = append(req.Topics[0].Configs, c)
	}
	return req
}

// A broker is not fenced while its heartbeat is queued behind requests that exceed the in-flight
// limit.
func TestQueuedHeartbeatPreventsFencing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.Inject(vfs.NewMem())
		n := startNode(t, testConfig(disk, 1, 1))
		beat := kmsg.NewPtrBrokerHeartbeatRequest()
		beat.BrokerID = 1
		beat.BrokerEpoch = joinBroker(n, 1, 1)
		beat.CurrentMetadataOffset = 1 << 40
		do[*kmsg.CreateTopicsResponse](n, createTopics("first"))
		disk.Add(vfs.Rule{Kind: vfs.OpSync, Times: 1, Delay: 15 * time.Second})
		var asked sync.WaitGroup
		for i := range 2 * flightBytes / entryBytes {
			req := createLarge(fmt.Sprint("t", i), entryBytes/record.MaxString+1, record.MaxString)
			asked.Go(func() { do[*kmsg.CreateTopicsResponse](n, req) })
		}
		for range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			_, _ = n.q.Do(ctx, beat, controller.Requester{})
			cancel()
		}
		asked.Wait()
		topic, _ := n.q.Metadata().Image().Topic("first")
		if p, _ := topic.Partition(0); p.LeaderEpoch != 0 {
			t.Errorf("its leadership was taken from it: epoch %d", p.LeaderEpoch)
		}
		n.close()
	})
}

// A request whose records could not be read back is rejected, without affecting other requests.
func TestOversizedResultIsRejected(t *testing.T) {
	cfg := testConfig(vfs.NewMem(), 1, 1)
	n := startNode(t, cfg)
	joinBroker(n, 1, 1)
	name := kmsg.NewPtrCreateACLsRequest()
	name.Creations = []kmsg.CreateACLsRequestCreation{{
		ResourceType:        kmsg.ACLResourceTypeGroup,
		ResourceName:        strings.Repeat("x", record.MaxString+1),
		ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal:           "User:u",
		Host:                "*",
		Operation:           kmsg.ACLOperationRead,
		PermissionType:      kmsg.ACLPermissionTypeAllow,
	}}
	if _, err := n.q.Do(t.Context(), name, controller.Requester{}); err == nil {
		t.Error("an access control entry with a name that is too long is made")
	}
	for _, want := range []struct{ configs, size int }{
		{1, record.MaxString + 1}, {maxResultBytes / record.MaxString, record.MaxString},
	} {
		resp, err := n.q.Do(t.Context(), createLarge("large", want.configs, want.size), controller.Requester{})
		if err == nil && resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode == 0 {
			t.Errorf("a topic with %d configs of %d bytes is made", want.configs, want.size)
		}
		do[*kmsg.CreateTopicsResponse](n, createTopics("small"))
	}
	n.close()
	cfg.Controller = nil
	n = startNode(t, cfg)
	if got := topicNames(n.q.Metadata().Image()); len(got) != 1 {
		t.Errorf("topics %q after reopening", got)
	}
	n.close()
}
