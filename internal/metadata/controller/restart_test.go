package controller

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// diskState is what the model knows about a broker. Its own disk has the directory "Na", and its mount point "Nb".
type diskState struct {
	up, mounted bool
	// complete is set while the own disk has every acknowledged record, and the controller can know that.
	complete bool
	// ownEpoch and spareEpoch are the broker epochs that the two directories have stored, or -1.
	ownEpoch, spareEpoch model.BrokerEpoch
}

// diskModel is a partition with three replicas, whose brokers stop and start with or without their disks.
type diskModel struct {
	*world
	t       *testing.T
	brokers [4]diskState // by ID
	second  bool         // each broker also has the directory "Nc", which is always mounted
	history []string
}

func (m *diskModel) do(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	m.history = append(m.history, line)
	name, a := parse(line)
	req, requester := m.request(m.t, name, a)
	if registration, ok := req.(*kmsg.BrokerRegistrationRequest); ok && m.second {
		m.completeDirs(a.broker()).AddTo(registration)
	}
	if err := m.commit(must(m.c.Handle(m.env(), req, requester))); err != nil {
		m.t.Fatal(err)
	}
}

func (m *diskModel) completeDirs(id int) CompleteDirs {
	b := m.brokers[id]
	dirs := CompleteDirs{m.dir(fmt.Sprint(id, "c")): max(b.ownEpoch, b.spareEpoch)}
	if b.mounted {
		dirs[m.dir(fmt.Sprint(id, "a"))] = b.ownEpoch
	} else {
		dirs[m.dir(fmt.Sprint(id, "b"))] = b.spareEpoch
	}
	return dirs
}

func (m *diskModel) stop(id int) {
	m.brokers[id].up = false
	m.do("beat %d fence shutdown", id)
}

func (m *diskModel) start(id int, mounted bool) {
	b := &m.brokers[id]
	b.up = true
	b.mounted = mounted
	dir := fmt.Sprint(id, "b")
	stored := &b.spareEpoch
	if mounted {
		dir = fmt.Sprint(id, "a")
		stored = &b.ownEpoch
	}
	switch {
	case !m.second:
		m.do("register %d dir=%s previous=%d", id, dir, *stored)
	case *stored == max(b.ownEpoch, b.spareEpoch):
		m.do("register %d dir=%s dir=%dc previous=%d", id, dir, id, *stored)
	default:
		m.do("register %d dir=%s dir=%dc", id, dir, id)
	}
	registered, _ := m.img.Broker(model.NodeID(id))
	*stored = registered.Epoch
	m.do("beat %d", id)
	if !mounted {
		dir = "lost" // the new log is incomplete
	}
	m.do("dirs %d t/0 to=%s", id, dir)
}

// failOver replaces the controller with one that knows only the metadata.
func (m *diskModel) failOver() {
	m.c = New(m.c.cfg)
	if err := m.commit(m.c.Activate(m.env())); err != nil {
		m.t.Fatal(err)
	}
}

func (m *diskModel) check() {
	var able []model.NodeID
	for id, b := range m.brokers {
		if b.up && b.mounted && b.complete {
			able = append(able, model.NodeID(id))
		}
	}
	p := m.partition("t/0")
	waits := p.Leader == noLeader && len(able) == 0
	if !waits && !slices.Contains(able, p.Leader) {
		m.t.Fatalf("the leader is %d, but %v have all records, after\n%s\n%+v",
			p.Leader, able, strings.Join(m.history, "\n"), *p)
	}
}

// explore checks every state that stops and starts can reach. Each of them is followed by a controller failover.
func (m diskModel) explore(seen map[string]bool) {
	m.check()
	p := m.partition("t/0")
	key := fmt.Sprint(p.Leader, p.ISR, p.ELR, p.LastKnownELR, p.Dirs, p.RecoveryState)
	for _, b := range m.brokers {
		key += fmt.Sprint(b.up, b.mounted, b.complete, b.spareEpoch >= 0)
	}
	if seen[key] {
		return
	}
	seen[key] = true
	branch := func(step func(*diskModel)) {
		next := m
		next.world = new(*m.world)
		next.failOver()
		step(&next)
		next.explore(seen)
	}
	for id := 1; id < len(m.brokers); id++ {
		if m.brokers[id].up {
			branch(func(m *diskModel) { m.stop(id) })
			continue
		}
		branch(func(m *diskModel) { m.start(id, false) })
		branch(func(m *diskModel) { m.start(id, true) })
	}
}

func newDiskModel(t *testing.T, minISR int, second bool) *diskModel {
	m := &diskModel{world: newWorld(Config{}), t: t, second: second}
	m.play(t, "activate")
	for id := 1; id < len(m.brokers); id++ {
		m.brokers[id] = diskState{complete: true, ownEpoch: -1, spareEpoch: -1}
		m.start(id, true)
	}
	m.do("create t assign=0:1,2,3 config=min.insync.replicas:%d", minISR)
	for id := 1; id < len(m.brokers); id++ {
		m.do("dirs %d t/0 to=%da", id, id)
	}
	return m
}

// In every order of stops and starts, the partition has a leader exactly while a replica with all acknowledged records
// is running, and that is such a replica.
func TestOnlyAReplicaWithAllRecordsLeadsWhateverDisksAreMounted(t *testing.T) {
	for _, second := range []bool{false, true} {
		for minISR := 1; minISR <= 3; minISR++ {
			for _, lagging := range subsetsOfSize(3 - minISR) {
				m := newDiskModel(t, minISR, second)
				for _, id := range lagging { // the others then acknowledge more records
					m.stop(id)
					m.brokers[id].complete = false
				}
				m.explore(map[string]bool{})
			}
		}
	}
}

// subsetsOfSize returns sets of n brokers: with the preferred leader and without it.
func subsetsOfSize(n int) [][]int {
	return slices.CompactFunc([][]int{[]int{1, 2}[:n], []int{3, 2}[:n]}, slices.Equal)
}

func TestAnEligibleReplicaLosesThatWithItsLog(t *testing.T) {
	for name, lose := range map[string]func(*diskModel){
		"its disk returns after a crash that lost writes": func(m *diskModel) {
			m.stop(2)
			m.brokers[2].ownEpoch = -1
			m.start(2, true)
		},
		"it reports a log in another directory": func(m *diskModel) { m.do("dirs 2 t/0 to=2b") },
		"the last leader does so": func(m *diskModel) {
			m.do("dirs 2 t/0 to=2b")
			m.start(1, false)
			m.do("dirs 1 t/0 to=1b")
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newDiskModel(t, 2, false)
			for _, id := range []int{3, 2, 1} {
				m.stop(id)
			}
			m.start(2, false)
			lose(m)
			m.start(3, true)
			if p := m.partition("t/0"); p.Leader != noLeader || slices.Contains(p.ELR, 2) {
				t.Fatalf("the partition does not wait: %+v", *p)
			}
			m.do("elect type=1 t/0")
			if p := m.partition("t/0"); p.Leader == noLeader || p.RecoveryState != recovering {
				t.Errorf("after an unclean election: %+v", *p)
			}
		})
	}
}
