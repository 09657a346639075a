package standbysim

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

// A fault strikes a cluster, and has ended when it returns.
type fault struct {
	name   string
	weight int
	// link means that it leaves the cluster itself intact.
	link   bool
	strike func(*world, *site)
	fits   func(*world) bool // nil means always
}

func faults() []fault {
	hasPeers := func(w *world) bool { return len(w.source.Nodes) > 1 }
	return []fault{
		{name: "crash", weight: 3, strike: (*world).crash},
		{name: "restart", weight: 1, strike: (*world).restart},
		{name: "power failure", weight: 1, strike: (*world).powerFailure},
		{name: "cut link", weight: 2, link: true, strike: (*world).cutLink},
		{name: "delayed broker", weight: 2, link: true, strike: (*world).delayBroker},
		{name: "isolated broker", weight: 2, strike: (*world).isolate, fits: hasPeers},
		{name: "unclean election", weight: 5, strike: (*world).electUncleanly, fits: func(w *world) bool {
			return w.replicas == 2 && !w.onlyCleanElections
		}},
	}
}

// strike lets a fault happen to a cluster, and waits until that has recovered.
func (w *world) strike(s *site) {
	var weighted []fault
	for _, f := range faults() {
		// The link to a source that is lost stays as it is.
		if (f.fits == nil || f.fits(w)) && (!f.link || w.cutSince.Load() == nil) {
			weighted = append(weighted, slices.Repeat([]fault{f}, f.weight)...)
		}
	}
	f := pick(w, weighted...)
	w.note("FAULT in %s: %s", s.name, f.name)
	w.count(faultAt(f.name, s == w.source))
	if !f.link {
		s.disturbances.Add(1)
		defer s.disturbances.Add(1)
	}
	f.strike(w, s)
	w.awaitReplicas(s)
	w.note("the fault has ended")
}

// awaitReplicas waits until each node sees all replicas in sync.
func (w *world) awaitReplicas(s *site) {
	w.await("M4: the replicas of "+s.name, func() error {
		for _, n := range s.Nodes {
			for t := range n.Image().Topics() {
				for index, p := range t.Partitions() {
					if p.Leader == model.NoNode || len(p.ISR) < len(p.Replicas) {
						return fmt.Errorf("%s-%d has the leader %d and the ISR %v", t.Name, index, p.Leader, p.ISR)
					}
				}
			}
		}
		return nil
	})
}

func (w *world) cutPower(nodes ...*memcluster.Node) {
	for _, n := range nodes {
		w.note("%s loses power", n.Host)
		n.Crash(pick(w, nil, w.stream()))
	}
}

func (w *world) crash(s *site) {
	n := pick(w, s.Nodes...)
	w.cutPower(n)
	bubble.Elapse(pick(w, 0, w.upTo(6*time.Second)))
	s.Start(n)
}

func (w *world) restart(s *site) {
	n := pick(w, s.Nodes...)
	w.note("%s stops", n.Host)
	s.Stop(n)
	bubble.Elapse(w.upTo(2 * time.Second))
	s.Start(n)
}

func (w *world) powerFailure(s *site) {
	w.cutPower(s.Nodes...)
	bubble.Elapse(w.upTo(3 * time.Second))
	s.Start(s.Nodes...)
}

func (w *world) setCut(cut bool) {
	w.pair.Cut(cut)
	w.cutSince.Store(nil)
	if cut {
		w.cutSince.Store(new(time.Now()))
	}
}

// cutLink sometimes lasts until the status must have changed, and retention and compaction have overtaken the copy.
func (w *world) cutLink(*site) {
	w.setCut(true)
	bubble.Elapse(pick(w, w.upTo(3*time.Second), w.upTo(15*time.Second), w.upTo(45*time.Second)))
	w.setCut(false)
}

// delayBroker delays the partitions that one broker leads.
func (w *world) delayBroker(s *site) {
	w.slowDown(s)
	bubble.Elapse(w.upTo(10 * time.Second))
	w.slowHost.Store(nil)
}

func (w *world) slowDown(s *site) {
	slow := &slowHost{name: pick(w, s.Nodes...).Host, delay: w.distance + w.upTo(2*time.Second)}
	w.note("%s is %v away from the other cluster", slow.name, slow.delay)
	w.slowHost.Store(slow)
}

// isolate cuts a broker off from its own cluster. Clients and the other cluster still reach it.
func (w *world) isolate(s *site) {
	n := pick(w, s.Nodes...)
	set := func(cut bool) {
		for _, peer := range s.Nodes {
			if peer != n {
				s.Net.Cut(n.Host, peer.Host, cut)
			}
		}
	}
	w.note("%s is isolated", n.Host)
	set(true)
	bubble.Elapse(w.upTo(12 * time.Second))
	set(false)
	bubble.Elapse(time.Second) // until it has the metadata again
}

// electUncleanly makes a replica the leader of a partition after it has missed some records.
func (w *world) electUncleanly(s *site) {
	all := s.partitions()
	if s == w.source || w.inStep { // a loss of input or output would excuse all of the group's work
		all = s.partitions(events, table, accounts)
	}
	if len(all) == 0 {
		return
	}
	p := pick(w, all...)
	leader := s.Leader(p.Topic, p.Partition)
	isr := slices.DeleteFunc(leader.ISR(p.Topic, p.Partition), func(id model.NodeID) bool {
		return int32(id) == leader.ID
	})
	if len(isr) == 0 {
		return
	}
	follower := s.Node(int32(isr[0]))
	x := &loss{place: place{partition: p}, site: s, ofCopy: s == w.standby && !w.inStep}
	if high, found := follower.HighWatermark(p); found && !w.inStep { // a step can rewind the log
		x.offset = int64(high)
	}
	w.locked(func() { w.losses = append(w.losses, x) })
	w.note("%s will lead %v, and lack what follows offset %d", follower.Host, p, x.offset)
	s.Stop(follower)
	bubble.Elapse(w.upTo(7 * time.Second))
	w.cutPower(leader)
	s.Start(follower)
	admin := kadm.NewClient(s.client())
	defer admin.Close()
	w.await("an unclean election", func() error {
		if follower.LeaderOf(p.Topic, p.Partition) == model.NodeID(follower.ID) {
			return nil
		}
		// A failback can rewind a compacted log so far that the follower must copy it again. Such a replica cannot be
		// elected, and waits for the old leader, which starts below.
		if follower.IsReplicaLost(p.Topic, p.Partition) {
			w.note("%s has no complete replica of %v", follower.Host, p)
			return nil
		}
		results, err := admin.ElectLeaders(w.ctx, kadm.ElectLiveReplica, kadm.TopicsSet{p.Topic: {p.Partition: {}}})
		return fmt.Errorf("%v, %w", results, err)
	})
	bubble.Elapse(pick(w, 0, w.upTo(3*time.Second)))
	s.Start(leader)
	w.locked(func() { x.until = time.Now() })
}
