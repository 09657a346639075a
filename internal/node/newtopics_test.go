package node_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A follower interrupts its fetch to add new partitions. This must not starve the existing
// partitions, or creating many topics would block all producers.
func TestReplicationGoesOnWhileTopicsAreCreated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.controller(nil, nil)
		f.broker(1, nil, nil)
		f.broker(2, nil, nil)
		c := f.dial("b1:9092")
		// The delay applies to new connections, so it must be set before the follower connects.
		f.Net.SetDelay(func(string, string) time.Duration { return 5 * time.Millisecond })
		f.create(c, "t", 1, 2)
		f.isr(c, "t", 1, 2)
		var creating sync.WaitGroup
		for i := range 10 {
			c := f.dial("b1:9092")
			creating.Go(func() {
				time.Sleep(time.Duration(i) * 4 * time.Millisecond)
				for n := range 30 {
					f.create(c, fmt.Sprintf("new-%d-%d", i, n), 1, 2)
				}
			})
		}
		created := make(chan struct{})
		go func() {
			creating.Wait()
			close(created)
		}()
		records := 0
		for during := true; during; records++ {
			f.put(c, "t", "a record")
			select {
			case <-created:
				during = false
			default:
			}
		}
		if records < 10 {
			t.Errorf("%d records were replicated while 300 topics were created, want many", records)
		}
	})
}
