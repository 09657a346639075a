package quorum

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/seed"
)

// sim is a cluster of controllers in one process, on fake time. Its network drops, delays and
// reorders frames, and its disks crash.
type sim struct {
	t     *testing.T
	nodes []*simNode
	tune  func(*Config)
	// snapshots counts the snapshots copied between nodes.
	snapshots atomic.Int64

	mu    sync.Mutex
	rand  *rand.Rand
	cut   map[[2]int]bool
	loss  int               // frames dropped per 1000
	held  map[int]time.Time // nodes that are paused until the given time
	first int               // number of initial voters
	// lifecycle is a semaphore held while stopping or starting nodes. A mutex would stall the fake
	// clock.
	lifecycle chan struct{}
	leaders   map[model.Epoch]model.NodeID
	acked     map[string]bool
}

type simNode struct {
	s  *sim
	id int
	fs *vfs.Mem
	// disk counts the node's disk replacements. Each new disk has a new directory ID.
	disk int
	// ahead is the node's clock skew. Like disk, it is guarded by sim.mu.
	ahead time.Duration
	// run is nil while the node is down. incarnation increases with each start; frames and
	// responses from a crashed incarnation are ignored. Guarded by sim.mu.
	run         *testNode
	incarnation int
	hw          model.Offset
}

func newSim(t *testing.T, seed uint64, size int) *sim {
	s := &sim{
		t: t, rand: rand.New(rand.NewPCG(seed, 42)), cut: map[[2]int]bool{}, held: map[int]time.Time{}, first: size,
		lifecycle: make(chan struct{}, 1),
		leaders:   map[model.Epoch]model.NodeID{}, acked: map[string]bool{},
	}
	for i := range size {
		s.nodes = append(s.nodes, &simNode{s: s, id: i + 1, fs: vfs.NewMem()})
	}
	return s
}

func (s *sim) roll(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rand.IntN(n)
}

func (s *sim) start(n *simNode) {
	s.t.Helper()
	s.mu.Lock()
	n.incarnation++
	seed := s.rand.Uint64()
	incarnation := n.incarnation
	fs := n.fs
	s.mu.Unlock()
	cfg := testConfig(fs, n.id, seed)
	cfg.Voters = nil
	if n.id <= s.first && n.disk == 0 {
		for _, other := range s.nodes[:s.first] {
			cfg.Voters = append(cfg.Voters, voter(other.id))
		}
	}
	cfg.Join = true
	cfg.Self = n.voter()
	cfg.DirectoryID = n.voter().DirectoryID
	cfg.Now = func() time.Time {
		s.mu.Lock()
		defer s.mu.Unlock()
		return time.Now().Add(n.ahead)
	}
	tr := &simTransport{s: s, n: n, incarnation: incarnation, fs: fs}
	cfg.Transport = tr
	if s.tune != nil {
		s.tune(&cfg)
	}
	run := startNode(s.t, cfg)
	s.mu.Lock()
	n.run = run
	n.hw = -1
	tr.up = true
	s.mu.Unlock()
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		<-run.q.done
		stop()
		if s.alive(n) == run.q && !run.stopped.Load() {
			s.t.Errorf("node %d ended by itself: %v", n.id, <-run.done)
		}
	}()
	go func() {
		err := run.q.StayJoined(ctx, tr, []string{"c1:9093", "c2:9093", "c3:9093", "c4:9093", "c5:9093"})
		if err != nil {
			s.t.Errorf("node %d: %v", n.id, err)
		}
	}()
}

// voter returns the node's identity with its current disk.
func (n *simNode) voter() Voter {
	v := voter(n.id)
	v.DirectoryID[7] = byte(n.disk)
	return v
}

// wipe replaces the disk of a stopped node.
func (s *sim) wipe(n *simNode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n.fs = vfs.NewMem()
	n.disk = n.disk + 1
}

// crash kills a node at one of its next disk writes, and leaves the disk as a power failure at that
// point might.
func (s *sim) crash(n *simNode) {
	s.t.Helper()
	s.mu.Lock()
	run := n.run
	steps := s.rand.IntN(6)
	s.mu.Unlock()
	fs := n.fs
	crashed := make(chan *vfs.Mem, 1)
	die := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if n.run != run {
			return
		}
		n.run = nil
		var luck *rand.Rand
		if s.rand.IntN(3) > 0 {
			luck = rand.New(rand.NewPCG(s.rand.Uint64(), 1))
		}
		crashed <- fs.CrashClone(luck)
	}
	var mu sync.Mutex
	fs.OnOp(func(vfs.Op) {
		mu.Lock()
		now := steps == 0
		steps--
		mu.Unlock()
		if now {
			die()
		}
	})
	time.Sleep(200 * time.Millisecond)
	die()
	fs.OnOp(nil)
	disk := <-crashed
	if err := run.kill(); err != nil {
		s.t.Errorf("node %d: %v", n.id, err)
	}
	_ = run.q.Close()
	s.mu.Lock()
	n.fs = disk
	s.mu.Unlock()
}

// alive returns a node's quorum, or nil if the node is down.
func (s *sim) alive(n *simNode) *Quorum {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n.run == nil {
		return nil
	}
	return n.run.q
}

// watch checks the invariants that must always hold.
func (s *sim) watch() {
	for _, n := range s.nodes {
		q := s.alive(n)
		if q == nil {
			continue
		}
		st := q.Status()
		s.mu.Lock()
		if st.Leader != model.NoNode {
			if other, ok := s.leaders[st.Epoch]; ok && other != st.Leader {
				s.t.Errorf("nodes %d and %d lead in epoch %d", other, st.Leader, st.Epoch)
			}
			s.leaders[st.Epoch] = st.Leader
		}
		if st.HighWatermark >= 0 {
			if st.HighWatermark < n.hw {
				s.t.Errorf("high watermark of node %d went from %d to %d", n.id, n.hw, st.HighWatermark)
			}
			n.hw = st.HighWatermark
		}
		s.mu.Unlock()
	}
}

// do sends a request to the current leader. It returns false if the outcome is unknown.
func (s *sim) do(ctx context.Context, req kmsg.Request) (kmsg.Response, bool) {
	for _, n := range s.nodes {
		q := s.alive(n)
		if q == nil || q.Status().Leader != model.NodeID(n.id) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		resp, err := q.Do(ctx, req, controller.Requester{})
		cancel()
		if err == nil && s.alive(n) == q {
			return resp, true
		}
		var not *NotLeaderError
		if err != nil && !errors.As(err, &not) && !errors.Is(err, ErrClosed) && ctx.Err() == nil {
			s.t.Errorf("node %d: %v", n.id, err)
		}
	}
	return nil, false
}

// broker keeps broker 1 registered and unfenced.
func (s *sim) broker(ctx context.Context) {
	var epoch int64
	for ctx.Err() == nil {
		hb := kmsg.NewPtrBrokerHeartbeatRequest()
		hb.BrokerID = 1
		hb.BrokerEpoch = epoch
		hb.CurrentMetadataOffset = 1 << 40
		if resp, ok := s.do(ctx, hb); ok && resp.(*kmsg.BrokerHeartbeatResponse).ErrorCode != 0 {
			if resp, ok := s.do(ctx, registration(1, 1)); ok {
				if r := resp.(*kmsg.BrokerRegistrationResponse); r.ErrorCode == 0 {
					epoch = r.BrokerEpoch
				} else {
					s.t.Errorf("registration: %d", r.ErrorCode)
				}
				continue
			}
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// client creates topics one after another.
func (s *sim) client(ctx context.Context, name string) {
	for i := 0; ctx.Err() == nil; i++ {
		topic := fmt.Sprintf("%s-%d", name, i)
		resp, ok := s.do(ctx, createTopics(topic))
		if ok && resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode == 0 {
			s.mu.Lock()
			s.acked[topic] = true
			s.mu.Unlock()
		}
		time.Sleep(time.Duration(s.roll(600)) * time.Millisecond)
	}
}

// faults injects random faults for the duration d.
func (s *sim) faults(d time.Duration) {
	end := time.Now().Add(d)
	for time.Now().Before(end) {
		n := s.nodes[s.roll(len(s.nodes))]
		switch s.roll(9) {
		case 6: // pause a node
			s.mu.Lock()
			s.held[n.id] = time.Now().Add(time.Duration(s.rand.IntN(4000)) * time.Millisecond)
			s.mu.Unlock()
		case 7: // make a clock jump
			s.mu.Lock()
			n.ahead = time.Duration(s.rand.IntN(240_000)-120_000) * time.Millisecond
			s.mu.Unlock()
		case 0: // isolate a node
			s.isolate(n, true)
		case 1: // partition one pair of nodes
			s.mu.Lock()
			s.cut[[2]int{n.id, s.rand.IntN(len(s.nodes)) + 1}] = true // one way
			s.mu.Unlock()
		case 2:
			s.mu.Lock()
			s.loss = s.rand.IntN(300)
			s.mu.Unlock()
		case 3:
			s.lifecycle <- struct{}{}
			if s.alive(n) != nil {
				s.crash(n)
			}
			<-s.lifecycle
		default:
			s.heal()
		}
		for i := 0; i < s.roll(30); i++ {
			time.Sleep(100 * time.Millisecond)
			s.watch()
		}
		s.lifecycle <- struct{}{}
		for _, n := range s.nodes {
			if s.alive(n) == nil && s.roll(2) == 0 {
				s.start(n)
			}
		}
		<-s.lifecycle
	}
}

func (s *sim) isolate(n *simNode, cut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.nodes {
		s.cut[[2]int{n.id, o.id}] = cut
		s.cut[[2]int{o.id, n.id}] = cut
	}
}

func (s *sim) heal() {
	s.mu.Lock()
	clear(s.cut)
	s.loss = 0
	s.mu.Unlock()
}

// settle removes all faults, then checks that the nodes agree with each other and have every
// acknowledged change.
func (s *sim) settle() {
	s.t.Helper()
	s.heal()
	for _, n := range s.nodes {
		if s.alive(n) == nil {
			s.start(n)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		if _, ok := s.do(ctx, createTopics("last")); ok {
			break
		}
		if ctx.Err() != nil {
			for _, n := range s.nodes {
				s.t.Logf("node %d disk %d: %+v applied %v", n.id, n.disk, n.run.q.Status(), n.run.q.core.applied)
			}
			s.t.Fatal("no decision within a minute after the last fault")
		}
		time.Sleep(100 * time.Millisecond)
		s.watch()
	}
	ctx, cancel = context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	same := func() bool {
		a := s.nodes[0].run.q.Metadata()
		for _, n := range s.nodes[1:] {
			if b := n.run.q.Metadata(); b.HighWatermark() != a.HighWatermark() || b.HighWatermark() < 0 {
				return false
			}
		}
		return true
	}
	for !same() {
		if ctx.Err() != nil {
			for _, n := range s.nodes {
				s.t.Logf("%v node %d: %+v applied %v", time.Now(), n.id, n.run.q.Status(), n.run.q.core.applied)
			}
			s.t.Fatal("the nodes do not come to the same end within a minute")
		}
		time.Sleep(100 * time.Millisecond)
	}
	first := s.nodes[0].run.q.Metadata()
	want := dump(first.Image())
	for topic := range s.acked {
		if _, ok := first.Image().Topic(topic); !ok {
			s.t.Errorf("topic %s was answered and is lost", topic)
		}
	}
	for _, n := range s.nodes {
		m := n.run.q.Metadata()
		if got := dump(m.Image()); got != want {
			s.t.Errorf("node %d has\n%s\nnode 1\n%s", n.id, got, want)
		}
		if got := dump(rebuilt(s.t, m)); got != want {
			s.t.Errorf("the log of node %d gives\n%s\nnode 1 has\n%s", n.id, got, want)
		}
		from := max(m.StartOffset(), first.StartOffset())
		a, err1 := first.Read(from, 100<<20)
		b, err2 := m.Read(from, 100<<20)
		if err := errors.Join(err1, err2); err != nil {
			s.t.Error(err)
		}
		k := min(len(a), len(b)) // segment boundaries differ, so read sizes may too
		if !bytes.Equal(a[:k], b[:k]) {
			s.t.Errorf("metadata logs of nodes 1 and %d differ behind offset %d", n.id, from)
		}
	}
	for _, n := range s.nodes {
		n.run.close()
	}
	time.Sleep(time.Minute) // let frames in flight be dropped
}

// admin continuously changes the membership: it adds and removes voters and replaces disks. At most
// one voter has lost its disk at a time.
func (s *sim) admin(ctx context.Context) {
	changed := 0
	defer func() { s.t.Logf("%d changes of voters", changed) }()
	for ctx.Err() == nil {
		time.Sleep(time.Duration(s.roll(800)) * time.Millisecond)
		q := s.active()
		if q == nil || !s.leads(ctx, q) {
			continue
		}
		st := q.Status()
		lost := -1 // a voter that has lost its disk
		for i, v := range st.Voters {
			if s.nodes[v.ID-1].voter() != v {
				lost = i
			}
		}
		switch n := s.nodes[s.roll(len(s.nodes))]; {
		case lost >= 0:
			if s.removeVoter(ctx, st.Voters[lost]) {
				changed++
			}
		case find(st.Voters, n.voter().DirectoryID) >= 0 && len(st.Voters) > 3:
			if s.removeVoter(ctx, n.voter()) {
				changed++
			}
		case find(st.Voters, n.voter().DirectoryID) >= 0 && len(st.Voters) == 3 && s.roll(3) == 0 && s.alive(n) != nil:
			s.lifecycle <- struct{}{}
			if s.alive(n) != nil {
				s.crash(n)
				s.wipe(n)
				s.start(n)
			}
			<-s.lifecycle
		case find(st.Learners, n.voter().DirectoryID) >= 0 && find(st.Voters, n.voter().DirectoryID) < 0:
			req := kmsg.NewPtrAddRaftVoterRequest()
			v := n.voter()
			req.VoterID = int32(v.ID)
			req.VoterDirectoryID = v.DirectoryID
			req.AckWhenCommitted = true
			l := kmsg.NewAddRaftVoterRequestListener()
			l.Name = v.Listener
			l.Host = v.Host
			l.Port = v.Port
			req.Listeners = append(req.Listeners, l)
			if resp, ok := s.do(ctx, req); ok && resp.(*kmsg.AddRaftVoterResponse).ErrorCode == 0 {
				changed++
			}
		}
	}
}

// removeVoter removes a voter and waits until the outcome is known.
func (s *sim) removeVoter(ctx context.Context, v Voter) bool {
	req := kmsg.NewPtrRemoveRaftVoterRequest()
	req.VoterID = int32(v.ID)
	req.VoterDirectoryID = v.DirectoryID
	for ctx.Err() == nil {
		resp, ok := s.do(ctx, req)
		if ok {
			code := resp.(*kmsg.RemoveRaftVoterResponse).ErrorCode
			return code == 0 || code == kerr.VoterNotFound.Code
		}
		time.Sleep(100 * time.Millisecond)
	}
	return false
}

// leads reports whether q is confirmed to be the leader, so that its voter list is current.
func (s *sim) leads(ctx context.Context, q *Quorum) bool {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	_, err := q.Do(ctx, createTopics(fmt.Sprint("leads-", s.roll(1<<30))), controller.Requester{})
	return err == nil
}

// active returns the active controller's quorum, or nil if there is none.
func (s *sim) active() *Quorum {
	for _, n := range s.nodes {
		if q := s.alive(n); q != nil && q.Status().Active {
			return q
		}
	}
	return nil
}

func simSeeds() []uint64 { return seed.Each(4) }

// runSim runs one seed with three voters. A failure prints the command that reproduces it.
func runSim(t *testing.T, seed uint64, tune func(*Config)) {
	play(t, seed, 3, tune, func(*sim, context.Context) {})
}

// runMembers runs one seed with five nodes and a changing voter set.
func runMembers(t *testing.T, seed uint64, tune func(*Config)) {
	play(t, seed, 5, tune, (*sim).admin)
}

func play(t *testing.T, seed uint64, size int, tune func(*Config), also func(*sim, context.Context)) {
	synctest.Test(t, func(t *testing.T) {
		defer func() {
			if t.Failed() {
				t.Logf("again: OTTLA_SEED=%d go test -run '%s' ./internal/metadata/quorum", seed, t.Name())
			}
		}()
		s := newSim(t, seed, size)
		s.tune = tune
		s.first = 3
		for _, n := range s.nodes {
			s.start(n)
		}
		ctx, stop := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		wg.Go(func() { s.broker(ctx) })
		for i := range 3 {
			wg.Go(func() { s.client(ctx, fmt.Sprint("client", i)) })
		}
		var admin sync.WaitGroup // admin may need to wait for the outcome of its last change
		actx, astop := context.WithCancel(context.Background())
		admin.Go(func() { also(s, actx) })
		s.faults(40 * time.Second)
		s.heal()
		astop()
		admin.Wait()
		stop()
		wg.Wait()
		s.settle()
		t.Logf("%d topics answered, %d epochs with a leader, %d snapshots copied",
			len(s.acked), len(s.leaders), s.snapshots.Load())
	})
}

func TestThreeVotersLoseNothingInPartitionsAndCrashes(t *testing.T) {
	for _, seed := range simSeeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runSim(t, seed, nil) })
	}
}

// Five controllers start with three voters. The voter set changes continuously, and disks are lost.
func TestVotersComeAndGo(t *testing.T) {
	for _, seed := range simSeeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runMembers(t, seed, nil) })
	}
}

func TestVotersComeAndGoWithSnapshots(t *testing.T) {
	for _, seed := range simSeeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runMembers(t, seed, func(c *Config) {
				c.SnapshotBytes = 5_000
				c.SegmentBytes = 100_000
				c.KeepEntries = 3
			})
		})
	}
}

func TestThreeVotersWithSnapshots(t *testing.T) {
	for _, seed := range simSeeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runSim(t, seed, func(c *Config) {
				c.SnapshotBytes = 5_000
				c.SegmentBytes = 100_000
				c.KeepEntries = 3
			})
		})
	}
}
