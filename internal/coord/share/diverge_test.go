package share

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
)

// logOf returns the history of a log in which epoch i starts at starts[i], unless that is -1.
func logOf(end model.Offset, starts ...model.Offset) History {
	h := History{End: end}
	for epoch, start := range starts {
		if start >= 0 {
			h.Epochs = append(h.Epochs, EpochStart{model.Epoch(epoch), start})
		}
	}
	return h
}

// inspect sends a request with a history through its wire format, as the leader of its last epoch.
func (h *harness) inspect(op Op, log History) string {
	h.Helper()
	leader := State{LeaderEpoch: log.Epochs[len(log.Epochs)-1].Epoch}
	wire := (&Request{Op: op, Of: Key{Group: "g", Topic: testTopic}, State: leader, Log: log}).Encode()
	r := h.m.Handle(h.env, 1, Split(wire)[0], coord.Client{})
	h.take(r)
	resp := r.Response.(*Response)
	if resp.Err != nil {
		h.Fatal(resp.Err)
	}
	return fmt.Sprintf("%d+%d %v", resp.Start, resp.Complete, resp.Ranges)
}

// consumed returns a harness with progress up to offset 130 in leader epoch 0, in a cold snapshot.
func consumed(t *testing.T) *harness {
	h := newHarness(t)
	h.do(Initialize, "g", State{Start: -1}, nil)
	h.do(Write, "g", State{Start: 100, Complete: 20, Ranges: []Range{
		{100, 109, Available, 3}, {110, 119, Acknowledged, 1}, {120, 129, Archived, 5},
	}}, nil)
	h.env.Now = h.env.Now.Add(time.Hour)
	h.take(h.m.Timeout(h.env, coldTimer))
	h.take(h.m.Timeout(h.env, pruneTimer))
	return h
}

func TestStateIsDiscardedWhereTheLogDiverges(t *testing.T) {
	const whole = "100+20 [{100 109 0 3} {110 119 2 1} {120 129 4 5}]"
	for name, c := range map[string]struct {
		log  History
		want string
	}{
		"clean election":             {logOf(130, 0, 130), whole},
		"two clean elections":        {logOf(500, 0, 200, 300), whole},
		"shorter log":                {logOf(10, 0, 10), "10+0 []"},
		"log has grown again":        {logOf(500, 0, 10), "10+0 []"},
		"clean election afterwards":  {logOf(500, 0, 10, -1, 400), "10+0 []"},
		"among the ranges":           {logOf(500, 0, 115), "100+5 [{100 109 0 3} {110 114 2 1}]"},
		"at the start offset":        {logOf(500, 0, 100), "100+0 []"},
		"retention removed an epoch": {logOf(500, -1, 50), "50+0 []"},
		"retention passed the group": {logOf(500, -1, 400), whole},
	} {
		t.Run(name, func(t *testing.T) {
			h := consumed(t)
			summary := h.inspect(Summarize, c.log)
			for range 2 { // a leader repeats its request if the response is lost
				if got := h.inspect(Read, c.log); got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
			}
			if after := h.inspect(Summarize, c.log); summary != after {
				t.Errorf("the summary was %s before the read, and is %s after it", summary, after)
			}
			if reported := len(h.rewinds) == 1; reported != (c.want != whole) {
				t.Errorf("the rewinds are %v", h.rewinds)
			}
		})
	}
}

func TestProgressAfterARewindSurvivesTheNextElection(t *testing.T) {
	h := consumed(t)
	h.inspect(Read, logOf(10, 0, 10))
	h.do(Write, "g", State{LeaderEpoch: 1, Start: 60, Ranges: []Range{{110, 110, Available, 1}}}, nil)
	for _, log := range []History{logOf(10, 0, 10), logOf(200, 0, 10, 150)} { // the first is a delayed duplicate
		if got, want := h.inspect(Read, log), "60+0 [{110 110 0 1}]"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestRecordsThatASecondUncleanElectionBringsBackAreDelivered(t *testing.T) {
	// The first election drops the records of epoch 0 from offset 10 on. The group then finishes others up to 60.
	for name, c := range map[string]struct {
		read []History // by the leaders in between
		log  History
		want string
	}{
		"the old leader returns":    {log: logOf(130, 0, -1, 130), want: "10+0 []"},
		"after a clean election":    {[]History{logOf(60, 0, 10, 60)}, logOf(130, 0, -1, -1, 130), "10+0 []"},
		"an epoch without records":  {[]History{logOf(60, 0, 10, 60)}, logOf(60, 0, 10, -1, 60), "60+0 []"},
		"a copy of a compacted log": {log: logOf(60, 0, 40, 60), want: "60+0 []"},
	} {
		t.Run(name, func(t *testing.T) {
			h := consumed(t)
			h.inspect(Read, logOf(10, 0, 10))
			for range 4 { // through a snapshot
				h.do(Write, "g", State{LeaderEpoch: 1, Start: 60}, nil)
			}
			for _, log := range c.read {
				h.inspect(Read, log)
			}
			if got := h.inspect(Read, c.log); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestASnapshotWithOttlasFieldsHasKafkasFormat(t *testing.T) {
	before := &entry{snapshotEpoch: -1, history: []EpochStart{{3, 10}}}
	const fields = "b84e14" + "ffffffffffffffff" + "00000003000000000000000a" + "ba4e05" + "ac02" + "000102"
	for _, complete := range []int32{-1, 7} {
		state := State{LeaderEpoch: 3, Start: 12, Complete: complete, Outcomes: Outcomes{300, 0, 1, 2}}
		for i := range model.Offset(200) { // their number takes two bytes
			state.Ranges = append(state.Ranges, Range{20 + 2*i, 20 + 2*i, Acknowledged, 1})
		}
		key := Key{Group: "g"}
		stored := before.snapshot(key, state, 0, 0)
		if err := new(record.ShareSnapshotValue).Read(stored.Value[2:], 0); err != nil {
			t.Error(err)
		}
		m := New(Config{})
		m.Replay(0, 0, model.NoProducer, stored)
		if got := m.states[key]; !strings.HasSuffix(hex.EncodeToString(stored.Value), fields) ||
			!slices.Equal(got.history, before.history) || fmt.Sprint(got.State) != fmt.Sprint(state) {
			t.Errorf("%x gives %v", stored.Value, got)
		}
	}
}

func TestAResetRefersToTheCurrentLeaderEpoch(t *testing.T) {
	for start, want := range map[model.Offset]string{100: "100+0 []", 70: "70+0 []"} {
		h := newHarness(t)
		election := record.NewPartitionChangeRecord()
		election.TopicID = testTopic
		election.PartitionID = 0
		election.Leader = 2
		img, _, err := h.env.Image.Apply(h.env.Image.Offset()+1, 1, []record.Metadata{election})
		if err != nil {
			t.Fatal(err)
		}
		h.env.Image = img
		h.do(Initialize, "g", State{Start: 100}, nil)
		if got := h.inspect(Read, logOf(500, 0, 10, start)); got != want {
			t.Errorf("epoch 2 starts at %d: got %s, want %s", start, got, want)
		}
	}
}

// Kafka stores leader epoch 0 for a reset in any epoch, so only the log end offset can show a truncation.
func TestAResetByKafkaIsNotTakenForEpochZero(t *testing.T) {
	for end, want := range map[model.Offset]string{500: "100+0 []", 60: "10+0 []"} {
		h := newHarness(t)
		key := Key{Group: "g", Topic: testTopic}
		reset := (&record.ShareSnapshotValue{StartOffset: 100}).Append([]byte{0, 0}, 0)
		h.take(coord.Result{Records: []coord.Record{{Key: key.encode(snapshotType), Value: reset}}})
		for range 4 { // through a snapshot
			h.do(Write, "g", State{Start: 100}, nil)
		}
		if got := h.inspect(Read, logOf(end, 0, 10)); got != want {
			t.Errorf("the log ends at %d: got %s, want %s", end, got, want)
		}
	}
}

func TestAMalformedHistoryIsIgnored(t *testing.T) {
	var short kmsg.Tags
	short.Set(ottlatag.ShareHistory, make([]byte, offsetBytes+1))
	negative := History{Epochs: []EpochStart{{1, -5}}}.tags()
	for _, tags := range []kmsg.Tags{{}, short, negative} {
		if h := historyOf(tags); h.Epochs != nil {
			t.Errorf("got %v", h)
		}
	}
}
