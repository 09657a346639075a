package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// A member is a group consumer that runs in the background. The library's wrapper updates its
// fields.
type member struct {
	name string

	// commit commits the consumed offsets, and close leaves the group. The library's wrapper sets
	// both.
	commit, close func() error

	mu     sync.Mutex
	has    map[int32]bool
	moves  int // number of assignment changes
	values []string
	err    error // the error that stopped the member
}

func newMember() *member { return &member{has: map[int32]bool{}} }

func (m *member) gain(p int32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.has[p] = true
	m.moves++
}

func (m *member) lose(p int32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.has, p)
	m.moves++
}

func (m *member) saw(value []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.values = append(m.values, string(value))
}

func (m *member) fail(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.err = err
}

// state returns a copy of the member's assignment and consumed values.
func (m *member) state() (has []int32, values []string, moves int, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range m.has {
		has = append(has, p)
	}
	slices.Sort(has)
	return has, slices.Clone(m.values), m.moves, m.err
}

func until(what string, so func() (bool, error)) error {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		ok, err := so()
		if ok || err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("not within a minute: %s", what)
		}
	}
}

// shared waits until the topic's six partitions are divided evenly among the group members.
func shared(what string, members ...*member) error {
	var last []string
	err := until(what, func() (bool, error) {
		all := map[int32]bool{}
		even := true
		last = last[:0]
		for _, m := range members {
			has, _, _, err := m.state()
			if err != nil {
				return false, fmt.Errorf("%s: %w", m.name, err)
			}
			even = even && len(has) == 6/len(members)
			for _, p := range has {
				all[p] = true
			}
			last = append(last, fmt.Sprintf("%s=%d", m.name, len(has)))
		}
		return even && len(all) == 6, nil
	})
	if err != nil {
		return fmt.Errorf("%w; %s", err, strings.Join(last, " "))
	}
	fmt.Println(what+":", strings.Join(last, " "))
	return nil
}

// A scenario runs the test steps for one consumer group. After the first error, the remaining steps
// do nothing.
type scenario struct {
	cl                     client
	group, topic, protocol string
	err                    error
}

func (t *scenario) join(name, instance string) *member {
	if t.err != nil {
		return newMember()
	}
	m, err := t.cl.join(t.group, t.topic, t.protocol, instance)
	if err != nil {
		t.err = err
		return newMember()
	}
	m.name = name
	return m
}

func (t *scenario) do(f func() error) {
	if t.err == nil {
		t.err = f()
	}
}

func (t *scenario) shared(what string, members ...*member) {
	t.do(func() error { return shared(what, members...) })
}

func (t *scenario) reads(n int, m *member) {
	t.do(func() error {
		return until(fmt.Sprint(n, " values"), func() (bool, error) {
			_, values, _, err := m.state()
			return len(values) >= n, err
		})
	})
}

// groupScenario makes members join and leave a group. The topic has six partitions with ten records
// each.
func groupScenario(cl client, group, topic, protocol string) error {
	t := &scenario{cl: cl, group: group, topic: topic, protocol: protocol}
	a := t.join("a", "")
	t.shared("alone", a)
	t.reads(60, a)
	t.do(func() error { return a.commit() })
	b := t.join("b", "")
	t.shared("two", a, b)
	t.do(func() error { return b.close() })
	t.shared("one left", a)
	t.do(func() error { return a.close() })
	t.do(func() error {
		var more []record
		for p := range int32(6) {
			more = append(more, record{partition: p, at: time.Now(), value: []byte("more")})
		}
		return cl.produce(topic, "none", more)
	})
	c := t.join("c", "")
	t.shared("another", c)
	t.reads(6, c)
	t.do(func() error {
		_, ofA, _, _ := a.state()
		_, ofB, _, _ := b.state()
		_, ofC, _, _ := c.state()
		distinct := map[string]bool{}
		for _, v := range ofA {
			distinct[v] = true
		}
		rest := len(ofC) == 6 && !slices.ContainsFunc(ofC, func(v string) bool { return v != "more" })
		fmt.Println("read", len(ofA), len(distinct), len(ofB), title(rest))
		return nil
	})
	if cl.static() {
		t.statics(c)
	}
	t.do(func() error { return c.close() })
	return t.err
}

// statics makes a static member leave and rejoin; c is a dynamic member.
func (t *scenario) statics(c *member) {
	t.do(func() error { return c.commit() })
	s := t.join("s", "i")
	t.shared("a static one", c, s)
	had, _, _, _ := s.state()
	_, _, before, _ := c.state()
	t.do(func() error { return s.close() })
	back := t.join("s", "i")
	t.shared("it comes back", c, back)
	t.do(func() error {
		has, _, _, _ := back.state()
		_, _, after, _ := c.state()
		fmt.Println("with the same:", title(slices.Equal(had, has)), "nobody else saw it:", title(before == after))
		return back.close()
	})
}

// title formats a bool as Python does, because all clients' output is compared with the same text.
func title(b bool) string {
	if b {
		return "True"
	}
	return "False"
}

// errorScenario triggers broker errors. Topic small accepts at most 1000 bytes, and the first five
// records of topic trimmed were deleted.
func errorScenario(cl client, small, trimmed string) error {
	fmt.Println("too large", cl.code(cl.produce(small, "none", []record{{at: time.Now(), value: make([]byte, 5000)}})))
	a, err := cl.admin()
	if err != nil {
		return err
	}
	defer a.close()
	_, err = a.create(small+"-replicas", 1, 5)
	fmt.Println("too many replicas", cl.code(err))
	value, err := cl.first(trimmed, 1)
	fmt.Println("no more there", value)
	return err
}

// administer runs the admin scenario. The group must exist and have no members, or only a static
// member whose session expires soon.
func administer(cl client, name, group string) error {
	a, err := cl.admin()
	if err != nil {
		return err
	}
	defer a.close()
	created, err := a.create(name, 3, 1)
	if err != nil {
		return err
	}
	again, err := a.create(name, 3, 1)
	if err != nil {
		return err
	}
	fmt.Printf("create %s\nagain %s\n", title(created), title(again))
	listed := func() (bool, error) {
		topics, err := a.topics()
		return slices.Contains(topics, name), err
	}
	if err := until("it is listed", listed); err != nil {
		return err
	}
	partitions, err := a.partitions(name)
	if err != nil {
		return err
	}
	groups, err := a.groups()
	if err != nil {
		return err
	}
	empty := func() (bool, error) {
		state, err := a.state(group)
		return state == "Empty", err
	}
	if err := until("the group is empty", empty); err != nil {
		return err
	}
	fmt.Printf("partitions %d\ngroup %s Empty\n", partitions, title(slices.Contains(groups, group)))
	if err := a.forget(group); err != nil {
		return err
	}
	if groups, err = a.groups(); err != nil {
		return err
	}
	fmt.Printf("forget True %s\n", title(slices.Contains(groups, group)))
	if err := a.delete(name); err != nil {
		return err
	}
	fmt.Println("delete True")
	if err := until("it is gone", func() (bool, error) {
		there, err := listed()
		return !there, err
	}); err != nil {
		return err
	}
	fmt.Println("gone")
	return nil
}
