package group

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/record"
)

// largeHarness returns a harness with the given topics and no limit on the group size.
func largeHarness(t tb, topics, partitions int) *harness {
	w := newHarness(t)
	w.cfg.ConsumerSize = 1 << 30
	w.cfg.MaxSize = 1 << 30
	w.cfg.Settings = func(map[string]string) Settings {
		return Settings{Session: 45 * time.Second, HeartbeatInterval: 5 * time.Second, AssignWait: time.Second}
	}
	w.load()
	var recs []record.Metadata
	for i := range topics {
		recs = append(recs, w.create(fmt.Sprint("t", i), partitions)...)
	}
	w.change(recs...)
	return w
}

func joinRequest(id string, topics int) *kmsg.ConsumerGroupHeartbeatRequest {
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Group = "g"
	r.MemberID = id
	r.RebalanceTimeoutMillis = 60000
	r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for i := range topics {
		r.SubscribedTopicNames = append(r.SubscribedTopicNames, fmt.Sprint("t", i))
	}
	return r
}

func (w *harness) ask(req *kmsg.ConsumerGroupHeartbeatRequest) (resp *kmsg.ConsumerGroupHeartbeatResponse) {
	w.do(req, 1, func(r kmsg.Response) { resp = r.(*kmsg.ConsumerGroupHeartbeatResponse) })
	w.out.Reset()
	return resp
}

// Ten thousand members join at once, with as many partitions, and share one target assignment.
func TestSimultaneousJoinsShareOneTargetAssignment(t *testing.T) {
	const members = 10_000
	w := largeHarness(t, 10, 1000)
	began := time.Now()
	for i := range members {
		if r := w.ask(joinRequest(fmt.Sprintf("m%05d", i), 10)); r.ErrorCode != 0 {
			t.Fatalf("member %d: %s", i, code(r.ErrorCode))
		}
	}
	joined := time.Since(began)
	w.advance(time.Second)
	began = time.Now()
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Group = "g"
	r.MemberID = "m00001"
	r.MemberEpoch = 2
	w.ask(r)
	t.Logf("%d joins took %v, their target %v",
		members, joined.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
	c := w.m.groups["g"].consumer
	shares := map[int]int{}
	for _, target := range c.targets {
		shares[target.Len()]++
	}
	if c.assignmentEpoch != c.epoch || shares[1] != members {
		t.Errorf("epoch %d, targets of %d; sizes %v", c.epoch, c.assignmentEpoch, shares)
	}
	w.check()
}

// Client input may fill a whole request. Handling it must cost no more than linear time.
func TestHostileHeartbeats(t *testing.T) {
	w := largeHarness(t, 1, 4)
	r := joinRequest("A", 1)
	for i := range 200_000 {
		r.SubscribedTopicNames = append(r.SubscribedTopicNames, fmt.Sprint("nowhere", i%1000))
	}
	if got := w.ask(r); got.ErrorCode != 0 || len(w.m.groups["g"].consumer.members["A"].topics) != 1001 {
		t.Errorf("many topics: %s", code(got.ErrorCode))
	}
	r = kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Group = "g"
	r.MemberID = "A"
	r.MemberEpoch = 2
	r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{
		{TopicID: w.topicID("t0"), Partitions: slices.Repeat([]int32{-1, 1 << 30}, 100_000)},
	}
	if got := w.ask(r); got.ErrorCode != 0 {
		t.Errorf("many partitions: %s", code(got.ErrorCode))
	}
	for _, regex := range []string{
		strings.Repeat("(", 3000),
		strings.Repeat("a{1000}", 500),
		strings.Repeat("(a|", 1000) + "b" + strings.Repeat(")", 1000),
		strings.Repeat("x", 20_000),
		`\pN{1000}`,
		`\x{110000}`,
	} {
		r := joinRequest("B", 0)
		r.SubscribedTopicRegex = &regex
		if got := w.ask(r); code(got.ErrorCode) != "INVALID_REGULAR_EXPRESSION" {
			t.Errorf("%.20s…: %s", regex, code(got.ErrorCode))
		}
	}
	for i := range maxPatterns + 1 {
		r := joinRequest(fmt.Sprint("p", i), 0)
		regex := fmt.Sprint("t", i)
		r.SubscribedTopicRegex = &regex
		if got := w.ask(r); (got.ErrorCode != 0) != (i == maxPatterns) {
			t.Errorf("pattern %d: %s", i, code(got.ErrorCode))
		}
	}
	w.check()
}

// Resolving a regular expression against many topics is split into short steps, between which other
// requests are handled.
func TestRegexLookupYields(t *testing.T) {
	w := largeHarness(t, 3000, 1)
	r := joinRequest("A", 0)
	regex := "(.*a.*|.*9.*|t1.*1){1,40}.*"
	r.SubscribedTopicRegex = &regex
	w.ask(r)
	slices := 0
	for w.m.groups["g"].consumer.lookup != nil {
		slices++
		key := lookupTimer("g")
		if w.timers[key].After(w.now) || w.timers[key].IsZero() {
			t.Fatal("the lookup does not go on")
		}
		delete(w.timers, key)
		w.take(w.m.Timeout(w.env(), key), nil)
	}
	if got := len(w.m.groups["g"].consumer.patterns[regex].topics); slices < 2 || got == 0 {
		t.Errorf("%d slices found %d topics", slices, got)
	}
}

// BenchmarkHeartbeat measures the common case: a heartbeat that changes nothing.
func BenchmarkHeartbeat(b *testing.B) {
	w := largeHarness(b, 10, 10)
	w.ask(joinRequest("A", 10))
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Group = "g"
	r.MemberID = "A"
	r.MemberEpoch = 2
	r.SetVersion(1)
	env := w.env()
	sender := coord.Client{ID: "cl", Host: "/h"}
	b.ReportAllocs()
	for b.Loop() {
		w.m.Handle(env, 1, r, sender)
	}
}

// With one long topic name and many expensive regular expressions, each step of the resolution
// matches at most one expression, and the coordinator starts to pause between steps.
func TestExpensivePatternsDoNotHoldTheShard(t *testing.T) {
	w := largeHarness(t, 1, 1)
	w.change(w.create(strings.Repeat("a", 249), 1)...)
	w.ask(joinRequest("A", 1))
	regexes := make([]string, 16)
	for i := range regexes {
		regexes[i] = fmt.Sprintf("(?:.*a*.*a*){990}%d", i)
	}
	c := w.m.groups["g"].consumer
	key := lookupTimer("g")
	c.lookup = newLookup(coord.Client{}, regexes, 0)
	c.lookup.work = lookupBurst - 10_000_000
	turns := 0
	rests := 0
	for ; c.lookup != nil; turns++ {
		for _, timer := range w.m.Timeout(w.env(), key).Timers {
			if timer.Key == key && timer.At.After(w.now) {
				rests++
			}
		}
	}
	if turns < len(regexes) || rests == 0 || rests >= turns-1 {
		t.Errorf("%d expressions took %d slices, with %d rests", len(regexes), turns, rests)
	}
}
