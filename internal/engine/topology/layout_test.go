package topology

import (
	"math"
	"strings"
	"testing"
)

func TestPartitionOfIsThatOfKafka(t *testing.T) {
	for key, want := range map[string]int32{
		"21": -973932308, "abc": 479470107, "foobar": -790332482, "a-little-bit-long-string": -985981536,
	} {
		if got := PartitionOf([]byte(key), math.MaxInt32); got != want&math.MaxInt32 {
			t.Errorf("PartitionOf(%q) = %d, want the hash %d without its sign bit", key, got, want)
		}
	}
}

// cycle has the shape of a foreign-key join.
func cycle() *Topology {
	open := func(Context) (Task, error) { return nil, nil }
	return &Topology{
		Repartitions: []Repartition{{Name: "request"}, {Name: "response"}, {Name: "free"}},
		Subtopologies: []Subtopology{
			{
				Inputs: []Input{{Topic: "left"}, {Topic: "response", Internal: true}}, Copartitioned: [][]int{{0, 1}},
				Outputs: []Output{{Topic: "request", Internal: true}}, Stores: []StoreSpec{{Name: "s"}}, Open: open,
			},
			{
				Inputs: []Input{{Topic: "right"}, {Topic: "request", Internal: true}}, Copartitioned: [][]int{{0, 1}},
				Outputs: []Output{{Topic: "response", Internal: true}, {Topic: "free", Internal: true}}, Open: open,
			},
			{Inputs: []Input{{Topic: "free", Internal: true}}, Open: open},
		},
	}
}

func TestResolveCycle(t *testing.T) {
	l, err := NewLayout("a", cycle())
	if err == nil {
		l, err = l.Resolve(func(topic string) int32 { return map[string]int32{"left": 2, "right": 5}[topic] })
	}
	if err != nil {
		t.Fatal(err)
	}
	for topic, want := range map[string]int32{
		"a-request-repartition": 5, "a-response-repartition": 2, "a-free-repartition": 5, "a-s-changelog": 2,
	} {
		if got := l.Topics[l.Index(topic)].Partitions; got != want {
			t.Errorf("%s has %d partitions, want %d", topic, got, want)
		}
	}
	if l.Subs[0].Feedback[0] || !l.Subs[0].Feedback[1] || l.Subs[2].Feedback[0] {
		t.Errorf("wrong feedback inputs in %+v", l.Subs)
	}
}

func TestInvalidTopologies(t *testing.T) {
	for want, change := range map[string]func(*Topology){
		`"left" is an input more than once`:    func(t *Topology) { t.Subtopologies[1].Inputs[0].Topic = "left" },
		`duplicate store name "s"`:             func(t *Topology) { t.Globals = []Global{{Topic: "g", Store: "s"}} },
		`invalid store name "a b"`:             func(t *Topology) { t.Subtopologies[0].Stores[0].Name = "a b" },
		`"free" must be both written and read`: func(t *Topology) { t.Subtopologies = t.Subtopologies[:2] },
		"both as a user topic and as an": func(t *Topology) {
			t.Subtopologies[2].Outputs = []Output{{Topic: "a-s-changelog"}}
		},
	} {
		top := cycle()
		change(top)
		if _, err := NewLayout("a", top); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}

func TestApplicationIDIsNotAPath(t *testing.T) {
	for _, id := range []string{".", "..", "a/b"} {
		if checkName("application", id) == nil {
			t.Errorf("%q was accepted", id)
		}
	}
}
