package node_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/leak"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// This test simulates power failures of a node during transactions. In a loop, a producer writes
// its transaction's number to two topics and commits it as a group's offset; it aborts some
// transactions. Before disk operations chosen by the seed, the test snapshots what a power failure
// would leave. Afterwards it starts a node on each snapshot.
//
// CHECK 1: read_committed finds the same transactions in both topics, each complete and in order:
// all whose commit was acknowledged, possibly the one whose commit was in flight, and no others.
//
// CHECK 2: the group's offset is the number of the last of them.
//
// CHECK 3: no transaction stays open, and a new one succeeds.

// txnLedger records which commits were sent and acknowledged.
type txnLedger struct {
	committed []int // transactions whose commit was acknowledged
	sent      int   // transaction whose commit is in flight, or -1
}

type txnPoint struct {
	op     string
	disk   *vfs.Mem
	ledger txnLedger
}

func TestPowerFailuresInTransactions(t *testing.T) {
	suite.Bulk(t)
	leak.Check(t)
	props := maps.Clone(txnProps)
	props["log.segment.delete.delay.ms"] = "1"
	for seed := range uint64(2) {
		rng := rand.New(rand.NewPCG(seed, 1))
		mem := vfs.NewMem()
		f := startSeeded(t, mem, seed+100, props)
		c := f.dial()
		small := []string{"internal.segment.bytes", "2000", "index.interval.bytes", "300"}
		c.create("t", 1, small...)
		c.create("u", 1, small...)
		c.findGroup("g")
		x := c.begin("tx")

		var mu sync.Mutex
		reported := txnLedger{sent: -1}
		var points []txnPoint
		mem.OnOp(func(op vfs.Op) {
			mu.Lock()
			defer mu.Unlock()
			if rng.IntN(12) > 0 {
				return
			}
			reported := txnLedger{slices.Clone(reported.committed), reported.sent}
			points = append(points, txnPoint{
				strings.ReplaceAll(fmt.Sprint(op.Kind, " ", op.Path), "/", "|"), mem.CrashClone(rng), reported,
			})
		})
		for n := range 40 {
			playTxn(t, x, n, n%5 == 3, func(f func(*txnLedger)) {
				mu.Lock()
				defer mu.Unlock()
				f(&reported)
			})
		}
		mem.OnOp(nil)
		c.c.Close()
		f.stop()
		points = append(points, txnPoint{"after the stop", mem, reported})
		for i, p := range points {
			if !t.Run(fmt.Sprintf("seed %d point %d before %s", seed, i, p.op), func(t *testing.T) {
				p.check(t, seed<<32|uint64(i+1)<<8, props)
			}) {
				return
			}
		}
		t.Logf("seed %d: %d power failures", seed, len(points))
	}
}

// playTxn runs one transaction. note updates the ledger.
func playTxn(t *testing.T, x *transactor, n int, abort bool, note func(func(*txnLedger))) {
	value := fmt.Sprint(n)
	for i, topic := range []string{"t", "u", "t", "u"} {
		if code := x.send(topic, fmt.Sprint(value, ".", i/2)); code != 0 {
			t.Fatalf("transaction %d: %v", n, kerr.ErrorForCode(code))
		}
	}
	if code := x.offset("g", "t", int64(n)); code != 0 {
		t.Fatalf("transaction %d: its offset: %v", n, kerr.ErrorForCode(code))
	}
	if !abort {
		note(func(l *txnLedger) { l.sent = n })
	}
	if code := x.end(!abort); code != 0 {
		t.Fatalf("transaction %d: its end: %v", n, kerr.ErrorForCode(code))
	}
	if !abort {
		note(func(l *txnLedger) {
			l.committed = append(l.committed, n)
			l.sent = -1
		})
	}
}

func (p txnPoint) check(t *testing.T, seed uint64, props map[string]string) {
	f := startSeeded(t, p.disk, seed, props)
	defer f.stop()
	c := f.dial()
	defer c.c.Close()
	c.findGroup("g")
	x := c.begin("tx") // ends any open transaction
	var got []int
	for _, topic := range []string{"t", "u"} {
		end := c.settled(topic)
		values := all(c, topic, end)
		numbers := make([]int, 0, len(values)/2)
		for i := 0; i+1 < len(values); i += 2 {
			n, err := strconv.Atoi(strings.TrimSuffix(values[i], ".0"))
			if err != nil || values[i+1] != fmt.Sprint(n, ".1") {
				t.Fatalf("%s: half a transaction: %q", topic, values)
			}
			numbers = append(numbers, n)
		}
		if len(values)%2 != 0 || got != nil && !slices.Equal(got, numbers) {
			t.Fatalf("%s has %q, the other topic %v", topic, values, got)
		}
		got = numbers
	}
	want := p.ledger.committed
	if sent := p.ledger.sent; sent >= 0 && slices.Contains(got, sent) {
		want = append(slices.Clone(want), sent)
	}
	if !slices.Equal(got, want) {
		t.Errorf("committed are %v, want %v", got, want)
	}
	last := int64(-1)
	if len(got) > 0 {
		last = int64(got[len(got)-1])
	}
	wait.Until(t, "a stable offset of the group", func() bool {
		_, code := c.groupOffset("g", "t", true)
		return code == 0
	})
	if offset, _ := c.groupOffset("g", "t", true); offset != last {
		t.Errorf("the group is at %d, the last transaction was %d", offset, last)
	}
	playTxn(t, x, 1000, false, func(func(*txnLedger)) {})
	if values := all(c, "t", c.settled("t")); len(values) != 2*len(got)+2 || values[len(values)-1] != "1000.1" {
		t.Errorf("after another transaction: %q", values)
	}
}

// settled waits until no transaction is open on a topic, and returns its high watermark.
func (c client) settled(topic string) (end int64) {
	c.t.Helper()
	wait.Until(c.t, "the end of all transactions of "+topic, func() bool {
		p := one(do[*kmsg.FetchResponse](c, fetchRequest(topic, [16]byte{}, 0), 12))
		end = p.HighWatermark
		return p.LastStableOffset == end
	})
	return end
}
