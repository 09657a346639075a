package quota_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/kafka/quota"
	"ottla.dev/ottla/internal/kafka/record"
)

// epoch is the start time of the tests' clock.
var epoch = time.Unix(1_700_000_000, 0)

func at(seconds float64) time.Time {
	return epoch.Add(time.Duration(seconds * float64(time.Second)))
}

// limits parses lines such as "user=a client-id=* producer_byte_rate 10", where "*" is the default
// entity.
func limits(lines ...string) *quota.Limits {
	var all []*record.ClientQuotaRecord
	for _, line := range lines {
		r := record.NewClientQuotaRecord()
		words := strings.Fields(line)
		for _, w := range words[:len(words)-2] {
			typ, name, _ := strings.Cut(w, "=")
			part := record.EntityData{EntityType: typ, EntityName: &name}
			if name == "*" {
				part.EntityName = nil
			}
			r.Entity = append(r.Entity, part)
		}
		r.Key = words[len(words)-2]
		fmt.Sscan(words[len(words)-1], &r.Value)
		all = append(all, r)
	}
	return quota.NewLimits(slices.Values(all))
}

func meters(lines ...string) *quota.Meters {
	m := quota.NewMeters(quota.Config{})
	m.Set(limits(lines...))
	return m
}

// This is the example from a comment in Kafka's source: 400 bytes in each of ten seconds and 2,300
// bytes half a second later are 600 bytes per second over 10.5 s. With a limit of 500, the client
// is throttled until 12.6 s.
func TestWaitBringsTheRateDownToTheLimit(t *testing.T) {
	r := quota.NewRate(quota.Config{})
	for i := range 10 {
		r.Add(400, at(float64(i)))
		if w := r.Wait(500, at(float64(i))); w != 0 {
			t.Fatalf("second %d: wait %v at 400 of 500 bytes per second", i, w)
		}
	}
	r.Add(2300, at(10.5))
	if w := r.Wait(500, at(10.5)); w != 2100*time.Millisecond {
		t.Errorf("wait %v, want 2.1s", w)
	}
}

func TestNewClientMayBurst(t *testing.T) {
	r := quota.NewRate(quota.Config{})
	r.Add(1000, at(0))
	if w := r.Wait(100, at(0)); w != 0 {
		t.Errorf("wait %v for ten windows' worth at once", w)
	}
	r.Add(100, at(0))
	if w := r.Wait(100, at(0)); w != time.Second {
		t.Errorf("wait %v for eleven windows' worth in ten, want 1s", w)
	}
}

func TestNegativeAmountUndoesUsage(t *testing.T) {
	m := meters("user=* consumer_byte_rate 10")
	if w := m.Take(quota.Fetch, "a", "c", 1000, at(0)); w != 90*time.Second {
		t.Errorf("wait %v, want 90s", w)
	}
	m.Take(quota.Fetch, "a", "c", -1000, at(0))
	if w := m.Wait(quota.Fetch, "a", "c", at(0)); w != 0 {
		t.Errorf("wait %v for nothing", w)
	}
}

// A client that honors its throttle times stays within its limit in the long run, whatever it
// requests. The tolerance covers usage that expires with Kafka's sample windows, plus the overshoot
// of the largest requests.
func TestObedientClientStaysAtItsLimit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		windows := rapid.IntRange(1, 12).Draw(t, "windows")
		limit := float64(rapid.IntRange(1, 1000).Draw(t, "limit"))
		r := quota.NewRate(quota.Config{Windows: windows})
		now := at(0)
		total := 0.0
		largest := 0.0
		for range rapid.IntRange(1, 60).Draw(t, "requests") {
			now = now.Add(time.Duration(rapid.IntRange(0, 1500).Draw(t, "pause")) * time.Millisecond)
			amount := float64(rapid.IntRange(0, 5000).Draw(t, "amount"))
			r.Add(amount, now)
			total = total + amount
			largest = max(largest, amount)
			now = now.Add(r.Wait(limit, now))
		}
		if most := 1.2*limit*(now.Sub(epoch).Seconds()+float64(windows)) + 2*largest; total > most {
			t.Fatalf("took %v in %v, more than %v", total, now.Sub(epoch), most)
		}
	})
}

func TestMostSpecificLimitWins(t *testing.T) {
	all := []string{ // in Kafka's order of precedence, highest first
		"user=u client-id=c producer_byte_rate 1",
		"user=u client-id=* producer_byte_rate 2",
		"user=u producer_byte_rate 3",
		"user=* client-id=c producer_byte_rate 4",
		"user=* client-id=* producer_byte_rate 5",
		"user=* producer_byte_rate 6",
		"client-id=c producer_byte_rate 7",
		"client-id=* producer_byte_rate 8",
	}
	for i := range all {
		lines := slices.Clone(all[i:])
		rand.New(rand.NewPCG(1, uint64(i))).
			Shuffle(len(lines), func(a, b int) { lines[a], lines[b] = lines[b], lines[a] })
		most, ok := meters(lines...).MaxBurst(quota.Produce, "u", "c")
		if want := float64(10 * (i + 1)); !ok || most != want {
			t.Errorf("with %q and those below, at most %v, want %v", all[i], most, want)
		}
	}
	if _, ok := meters(all[0], all[2], all[6]).MaxBurst(quota.Produce, "v", "d"); ok {
		t.Error("somebody else is held to limits that are not theirs")
	}
	if _, ok := meters(all...).MaxBurst(quota.Fetch, "u", "c"); ok {
		t.Error("a limit of producing holds up fetching")
	}
}

func TestWhichClientsShareALimit(t *testing.T) {
	for _, c := range []struct {
		limit  string
		who    [2]string // user and client ID of another client
		shared bool
	}{
		{"user=u producer_byte_rate 1", [2]string{"u", "2"}, true},
		{"user=* producer_byte_rate 1", [2]string{"u", "2"}, true},
		{"user=* producer_byte_rate 1", [2]string{"v", "1"}, false},
		{"client-id=* producer_byte_rate 1", [2]string{"v", "1"}, true},
		{"client-id=* producer_byte_rate 1", [2]string{"u", "2"}, false},
		{"user=u client-id=* producer_byte_rate 1", [2]string{"u", "2"}, false},
		{"user=* client-id=1 producer_byte_rate 1", [2]string{"v", "1"}, false},
		{"user=* client-id=* producer_byte_rate 1", [2]string{"v", "1"}, false},
	} {
		m := meters(c.limit)
		m.Take(quota.Produce, "u", "1", 1000, at(0))
		if shared := m.Wait(quota.Produce, c.who[0], c.who[1], at(0)) > 0; shared != c.shared {
			t.Errorf("%s: what u/1 took counts for %s/%s: %v, want %v", c.limit, c.who[0], c.who[1], shared, c.shared)
		}
	}
}

func TestChangedLimitAppliesToRecordedUsage(t *testing.T) {
	m := meters("client-id=* producer_byte_rate 100")
	m.Take(quota.Produce, "u", "c", 1000, at(0))
	if w := m.Wait(quota.Produce, "u", "c", at(0)); w != 0 {
		t.Fatalf("wait %v at the limit", w)
	}
	m.Set(limits("client-id=c producer_byte_rate 50"))
	if w := m.Wait(quota.Produce, "u", "c", at(0)); w != 10*time.Second {
		t.Errorf("wait %v under half the limit, want 10s", w)
	}
	m.Set(limits())
	if w := m.Take(quota.Produce, "u", "c", 1e9, at(0)); w != 0 {
		t.Errorf("wait %v without a limit", w)
	}
}

func TestRequestQuotaThrottleIsCapped(t *testing.T) {
	m := meters("user=* request_percentage 1")
	if w := m.Take(quota.Request, "u", "c", 5000, at(0)); w != time.Second {
		t.Errorf("wait %v, want one window", w)
	}
}

// KIP-599: in strict mode, requests are rejected while the token balance is negative, but the
// request that makes it negative is admitted in full.
func TestStrictModeRejectsOnNegativeBalance(t *testing.T) {
	m := meters("user=* controller_mutation_rate 1")
	steps := []struct {
		at     float64
		n      int
		strict bool
		wait   time.Duration
		ok     bool
	}{
		{0, 11, true, 0, true},               // uses the whole burst
		{0, 5, true, 0, true},                // the balance is 0, not negative
		{0, 1, true, 5 * time.Second, false}, // the balance is -5
		{2, 1, true, 3 * time.Second, false},
		{2, 1, false, 4 * time.Second, true}, // older clients are admitted and throttled
		{6, 1, true, 0, true},
		{100, 12, false, time.Second, true}, // the bucket refilled only up to the burst size
	}
	for i, s := range steps {
		wait, ok := m.Admit("u", "c", s.n, s.strict, at(s.at))
		if wait != s.wait || ok != s.ok {
			t.Errorf("step %d: wait %v, let in %v; want %v, %v", i, wait, ok, s.wait, s.ok)
		}
	}
}

func TestConnectionsOfAnAddressAreCounted(t *testing.T) {
	m := meters("ip=10.0.0.1 connection_creation_rate 2", "ip=localhost connection_creation_rate 1")
	for i := range 20 {
		if w := m.Connected("10.0.0.1", at(0)); w != 0 {
			t.Fatalf("connection %d: wait %v", i, w)
		}
	}
	if w := m.Connected("10.0.0.1", at(0)); w != 500*time.Millisecond {
		t.Errorf("wait %v, want 500ms", w)
	}
	if w := m.Connected("10.0.0.1", at(0.5)); w != 0 {
		t.Errorf("wait %v after having waited: what was not let in was counted", w)
	}
	if w := m.Connected("10.0.0.2", at(0)); w != 0 {
		t.Errorf("wait %v of an address without a limit", w)
	}
	for range 10 {
		m.Connected("127.0.0.1", at(0))
	}
	if w := m.Connected("127.0.0.1", at(0)); w != time.Second {
		t.Errorf("localhost waits %v, want 1s", w)
	}
}

func TestUnknownQuotasAreIgnored(t *testing.T) {
	for _, line := range []string{
		"user=u later_rate 1",
		"team=x producer_byte_rate 1",
		"user=u producer_byte_rate 0",
		"ip=10.0.0.1 producer_byte_rate 1",
		"user=u connection_creation_rate 1",
	} {
		m := meters(line)
		for _, k := range []quota.Kind{quota.Produce, quota.Fetch, quota.Request, quota.Mutation, quota.Connect} {
			if m.On(k) {
				t.Errorf("%s: %v is on", line, k)
			}
		}
	}
}

// With any number of client IDs, memory stays bounded, the overflow meter still enforces the limit,
// and idle meters are removed.
func TestManyClientIdsAreBounded(t *testing.T) {
	m := meters("client-id=* producer_byte_rate 10")
	long := strings.Repeat("x", 30000)
	for i := range 12000 {
		m.Take(quota.Produce, "u", fmt.Sprint(i, long), 100, at(0))
	}
	if n := m.Live(); n > 10010 {
		t.Errorf("%d entities are measured", n)
	}
	if w := m.Take(quota.Produce, "u", "one more", 1, at(0)); w == 0 {
		t.Error("the crowd escapes its limit")
	}
	if w := m.Take(quota.Produce, "u", "late", 100, at(12)); w != 0 {
		t.Errorf("wait %v after all others have gone", w)
	}
	if n := m.Live(); n > 10 {
		t.Errorf("%d entities are measured, all but one idle", n)
	}
}

func TestMaxBurstIsInfiniteWithoutALimit(t *testing.T) {
	if most, ok := meters().MaxBurst(quota.Fetch, "u", "c"); ok || !math.IsInf(most, 1) {
		t.Errorf("at most %v, %v", most, ok)
	}
}

func TestTakeAllocatesNothing(t *testing.T) {
	m := meters("user=* producer_byte_rate 10", "client-id=* producer_byte_rate 10")
	m.Take(quota.Produce, "u", "c", 1, at(0))
	now := 0.0
	if n := testing.AllocsPerRun(1000, func() {
		now += 0.01
		m.Take(quota.Produce, "u", "c", 1, at(now))
		m.Wait(quota.Produce, "u", "c", at(now))
		m.Take(quota.Fetch, "u", "c", 1, at(now))
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkTake(b *testing.B) {
	for name, m := range map[string]*quota.Meters{
		"no limits": meters(),
		"user":      meters("user=u producer_byte_rate 1e12"),
		"all levels": meters(
			"client-id=* producer_byte_rate 1e12",
			"user=v producer_byte_rate 1",
			"user=v client-id=c producer_byte_rate 1",
			"user=v client-id=* producer_byte_rate 1",
		),
		"other kinds": meters("user=u consumer_byte_rate 1e12"),
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			now := at(0)
			for b.Loop() {
				now = now.Add(time.Millisecond)
				m.Take(quota.Produce, "u", "c", 1, now)
			}
		})
	}
}
