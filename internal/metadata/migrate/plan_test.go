package migrate_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/metadata/migrate"
)

// machine is a node of a simulated cluster.
type machine struct {
	migrate.Local
	program migrate.Program // Silent if no process runs
	stage   migrate.Stage
}

// world applies steps to machines, and fails the test if one breaks an invariant.
type world struct {
	t        *testing.T
	machines []*machine
}

// newWorld returns three Kafka controllers, and a number of separate brokers.
func newWorld(t *testing.T, brokers int) *world {
	w := &world{t: t}
	for id := range int32(3 + brokers) {
		local := migrate.Local{ID: id, Controller: id < 3}
		w.machines = append(w.machines, &machine{Local: local, program: migrate.Kafka, stage: migrate.Following})
	}
	return w
}

func (w *world) view() migrate.Cluster {
	c := migrate.Cluster{Leader: -1}
	for _, m := range slices.Backward(w.machines) {
		n := migrate.Node{ID: m.ID, Voter: m.Controller, Program: m.program}
		if m.Controller && m.program == migrate.Ottla {
			n.Stage = m.stage
		}
		if m.Controller && m.program == migrate.Kafka || n.Stage == migrate.OttlaQuorum {
			c.Leader = m.ID
		}
		c.Nodes = slices.Insert(c.Nodes, 0, n)
	}
	return c
}

func (w *world) plan(m *machine, target migrate.Program) ([]migrate.Step, error) {
	m.Running = m.program != migrate.Silent
	if target == migrate.Kafka {
		return migrate.PlanBack(w.view(), m.Local, false)
	}
	return migrate.PlanForward(w.view(), m.Local, false)
}

func (w *world) apply(m *machine, step migrate.Step) {
	require := func(ok bool) {
		if !ok {
			w.t.Fatalf("%q on %+v", step, m)
		}
	}
	switch step {
	case migrate.Fence:
		m.Fenced = true
	case migrate.Unfence:
		require(!m.Adopted)
		m.Fenced = false
	case migrate.StopKafka:
		require(m.Fenced && m.program == migrate.Kafka)
		m.program = migrate.Silent
	case migrate.StopOttla:
		require(m.program == migrate.Ottla)
		m.program = migrate.Silent
	case migrate.StartOttla:
		require(m.Fenced && m.program == migrate.Silent)
		m.program = migrate.Ottla
		m.Adopted = true
		if !slices.ContainsFunc(w.machines[:3], func(v *machine) bool { return v.program != migrate.Ottla }) {
			w.handOver(migrate.OttlaQuorum)
		}
	case migrate.Release:
		require(m.program == migrate.Silent)
		if m.Controller {
			w.handOver(migrate.Following)
		}
		m.Fenced = false
		m.Adopted = false
	case migrate.StartKafka:
		require(!m.Fenced && !m.Adopted && m.program == migrate.Silent && w.machines[0].stage == migrate.Following)
		m.program = migrate.Kafka
	case migrate.Await, migrate.Elect:
		require(m.program != migrate.Silent)
	}
}

func (w *world) handOver(stage migrate.Stage) {
	for _, m := range w.machines[:3] {
		m.stage = stage
	}
}

// run applies at most limit steps that move the cluster to a program, and returns how many it has
// applied. It starts with the node first, and then takes any whose turn it is.
func (w *world) run(target migrate.Program, first *machine, limit int) (done int, last *machine) {
	last = first
	for range w.machines {
		for _, m := range append([]*machine{first}, w.machines...) {
			steps, err := w.plan(m, target)
			if err != nil || len(steps) == 0 || steps[0] == migrate.Await {
				continue
			}
			for _, step := range steps {
				if done == limit {
					return done, m
				}
				w.apply(m, step)
				done++
				last = m
			}
		}
	}
	for _, m := range w.machines {
		if m.program != target || m.Fenced != (target == migrate.Ottla) {
			_, err := w.plan(m, target)
			w.t.Fatalf("on the way to %s, node %+v is stuck: %v", target, m, err)
		}
	}
	return done, last
}

func TestEveryStepCanBeInterruptedAndThenContinuedOrUndone(t *testing.T) {
	const unlimited = -1
	programs := []migrate.Program{migrate.Kafka, migrate.Ottla}
	for _, brokers := range []int{0, 2} {
		for _, towards := range programs {
			for limit := range 5 * (3 + brokers) {
				for variant := range 4 {
					then := programs[variant%2]
					crash := variant >= 2
					w := newWorld(t, brokers)
					if towards == migrate.Kafka {
						w.run(migrate.Ottla, w.machines[0], unlimited)
					}
					_, interrupted := w.run(towards, w.machines[0], limit)
					if crash {
						interrupted.program = migrate.Silent
					}
					w.run(then, interrupted, unlimited)
				}
			}
		}
	}
}

func TestPlansThatAreRejected(t *testing.T) {
	for _, c := range []struct {
		want    string
		target  migrate.Program
		node    int
		prepare func(w *world)
	}{
		{"the brokers [3] still run Kafka", migrate.Ottla, 1, func(*world) {}},
		{"goes last; continue on node 1", migrate.Ottla, 0, func(w *world) { w.machines[3].program = migrate.Ottla }},
		{"controller 2 does not respond", migrate.Ottla, 1, func(w *world) {
			w.machines[3].program = migrate.Ottla
			w.machines[2].program = migrate.Silent
		}},
		{"node 1 goes first", migrate.Ottla, 2, func(w *world) { w.machines[3].program = migrate.Ottla }},
		{"node 0 goes first", migrate.Kafka, 1, func(w *world) { w.run(migrate.Ottla, w.machines[0], -1) }},
		{"the controllers go back first", migrate.Kafka, 3, func(w *world) { w.run(migrate.Ottla, w.machines[0], -1) }},
		{"controller 2 does not respond", migrate.Kafka, 0, func(w *world) {
			w.run(migrate.Ottla, w.machines[0], -1)
			w.machines[2].program = migrate.Silent
		}},
		{"the migration was finished", migrate.Kafka, 0, func(w *world) {
			w.run(migrate.Ottla, w.machines[0], -1)
			w.machines[2].stage = migrate.Finished
		}},
		{"[2] have joined after the migration", migrate.Kafka, 0, func(w *world) {
			w.run(migrate.Ottla, w.machines[0], -1)
			w.machines[2].stage = migrate.Unmanaged
		}},
	} {
		w := newWorld(t, 1)
		c.prepare(w)
		if _, err := w.plan(w.machines[c.node], c.target); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestObjectionsDelayAStopUnlessItIsForced(t *testing.T) {
	c := newWorld(t, 1).view()
	c.Objections = []string{"a partition would be offline"}
	broker := migrate.Local{ID: 3, Running: true}
	_, err := migrate.PlanForward(c, broker, false)
	if _, ok := errors.AsType[*migrate.NotYetError](err); !ok {
		t.Errorf("without force: %v", err)
	}
	if steps, err := migrate.PlanForward(c, broker, true); err != nil || !slices.Contains(steps, migrate.StopKafka) {
		t.Errorf("with force: %v, %v", steps, err)
	}
}

func TestFinishNeedsEveryNodeOnOttla(t *testing.T) {
	w := newWorld(t, 1)
	if _, err := migrate.PlanFinish(w.view()); err == nil {
		t.Error("a Kafka cluster can be finished")
	}
	w.run(migrate.Ottla, w.machines[0], -1)
	w.machines[0].stage = migrate.Finished // an interrupted finish
	if pending, err := migrate.PlanFinish(w.view()); err != nil || !slices.Equal(pending, []int32{1, 2}) {
		t.Errorf("pending: %v, %v", pending, err)
	}
	w.machines[3].program = migrate.Silent
	if _, err := migrate.PlanFinish(w.view()); err == nil {
		t.Error("a broker that is down, and may be Kafka, does not prevent the finish")
	}
}

func TestACanaryTakesEachRoleAndLeavesNoTrace(t *testing.T) {
	all := []migrate.Placement{
		{Topic: "orders", Replicas: []int32{2, 1}},
		{Topic: "other", Replicas: []int32{1, 2}},
		{Topic: "__consumer_offsets", Replicas: []int32{1, 2}},
		{Topic: "__consumer_offsets", Partition: 1, Replicas: []int32{2, 1}},
	}
	topics := []string{"orders"}
	for i, want := range []string{
		"[2 1 4][1 2][1 2][2 1]", "[4 2 1][1 2][1 2][2 1]", "[4 2 1][1 2][4 1 2][2 1]", "[2 1][1 2][1 2][2 1]",
	} {
		role := migrate.NextRole(all, 4, topics)
		if i == 3 {
			role = migrate.NoRole
			topics = nil
		}
		changed, err := migrate.PlanCanary(all, 4, topics, role)
		got := ""
		for i, p := range all {
			for _, c := range changed {
				if c.Topic == p.Topic && c.Partition == p.Partition {
					all[i] = c
				}
			}
			got += fmt.Sprint(all[i].Replicas)
		}
		if err != nil || got != want {
			t.Fatalf("as %s: %s, %v; want %s", role, got, err, want)
		}
	}
	only := []migrate.Placement{{Topic: "new", Replicas: []int32{4}}}
	if _, err := migrate.PlanCanary(only, 4, nil, migrate.NoRole); err == nil {
		t.Error("the only replica of a partition can be removed")
	}
}

func TestCompareReportsWhatIsMissingOrHasGoneBackwards(t *testing.T) {
	was := &migrate.Baseline{
		Settings: map[string]string{"same": "1", "changed": "1", "removed": "1"},
		Groups:   map[string]int64{"advanced": 5, "rewound": 5, "deleted": 5},
		Partitions: []migrate.PartitionState{
			{Topic: "grown", End: 5},
			{Topic: "shrunk", End: 5},
			{Topic: "lost"},
		},
	}
	now := &migrate.Baseline{
		Settings: map[string]string{"same": "1", "changed": "2", "added": "1"},
		Groups:   map[string]int64{"advanced": 6, "rewound": 4},
		Partitions: []migrate.PartitionState{
			{Topic: "grown", End: 6},
			{Topic: "shrunk", End: 4},
		},
	}
	want := []string{"changed", "removed", "deleted", "rewound", "shrunk", "lost"}
	got := was.Compare(now)
	if !slices.EqualFunc(got, want, func(f migrate.Finding, name string) bool {
		return strings.Contains(f.What, name)
	}) {
		t.Errorf("got %v, want findings for %v", got, want)
	}
}

func TestASingleKafkaNodeIsTakenOverWithoutSteps(t *testing.T) {
	c := migrate.Cluster{Leader: 1, Nodes: []migrate.Node{{ID: 1, Broker: true, Voter: true, Program: migrate.Kafka}}}
	if _, next := c.Phase(); c.HasSteps() || !strings.Contains(next, "`ottla serve FILE`") {
		t.Errorf("one node: next is %q", next)
	}
	c.Nodes = append(c.Nodes, migrate.Node{ID: 2, Broker: true, Program: migrate.Kafka})
	if _, next := c.Phase(); !c.HasSteps() || !strings.Contains(next, "`ottla migrate brokers`") {
		t.Errorf("two nodes: next is %q", next)
	}
}
