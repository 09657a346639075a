package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

func TestReadsAreVerifiedWithinABudgetAndWhenTheyRepeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c readChecks
		p := &Partition{Topic: new(Topic)}
		verified := 0
		for offset := range model.Offset(1000) {
			if c.selects(p, &Read{Offset: offset}, 1<<20) {
				verified++
			}
		}
		if verified != verifyRate>>20 {
			t.Errorf("%d of 1,000 reads of 1 MiB were verified at once", verified)
		}
		if c.selects(p, &Read{Offset: 999, Again: true}, 1<<20) {
			t.Error("a parked fetch that reads again counts as a stuck consumer")
		}
		if !c.selects(p, &Read{Offset: 999}, 1<<20) {
			t.Error("a repeated offset is not verified")
		}
		time.Sleep(time.Second)
		if !c.selects(p, &Read{Offset: 5000}, 1<<20) {
			t.Error("the budget does not come back")
		}
	})
}

// On a slow machine every fetch of older records is within the budget, and so on the hot path.
func TestTakingFromTheBudgetAllocatesNothing(t *testing.T) {
	var x budget
	if n := testing.AllocsPerRun(100, func() { x.take(1) }); n > 0 {
		t.Errorf("%v allocations a call", n)
	}
}
