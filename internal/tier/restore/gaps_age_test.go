package restore_test

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// awaitAge waits until a group's lag in seconds is the age of a timestamp, or 0 for the zero time.
func awaitAge(c *tiertest.Cluster, group string, oldest time.Time) {
	c.T.Helper()
	wait.Within(c.T, 20*time.Second, "the age of "+group, func() error {
		got, exported := c.LagSeconds(group, "t")
		want := 0.0
		if !oldest.IsZero() {
			want = time.Since(oldest).Seconds()
		}
		if !exported || math.Abs(got-want) > 0.2 {
			return fmt.Errorf("it is %v s (exported: %v), want %v s", got, exported, want)
		}
		return nil
	})
}

// The restore of a tiered topic leaves its records in the object store, from which the leader must read the timestamp.
func TestLagInSecondsAcrossAGap(t *testing.T) {
	for _, configs := range []tiertest.Props{nil, tiertest.Tiered()} {
		synctest.Test(t, func(t *testing.T) {
			old := tiertest.Start(t, 1, nil)
			old.CreateTopic("t", 1, configs)
			old.Produce("t", 0, 0, 3)
			time.Sleep(5 * time.Second)
			unread := produceOne(old, "t")
			time.Sleep(5 * time.Second)
			old.Produce("t", 0, 4, 100)
			for group, offset := range map[string]int64{"behind": unread.Offset, "done": 100} {
				var offsets kadm.Offsets
				offsets.AddOffset("t", 0, offset, -1)
				check(t, old.Admin().CommitAllOffsets(old.Context(), group, offsets))
			}

			c := restored(old, 1)
			wait.Until(t, "the unread record of a tiered topic is only in the store", func() bool {
				return configs == nil || c.Offset("t", 0, tiertest.EarliestLocal) > unread.Offset
			})
			awaitAge(c, "behind", unread.Timestamp)
			awaitAge(c, "done", time.Time{})

			afterGap := produceOne(c, "t")
			time.Sleep(5 * time.Second)
			awaitAge(c, "behind", unread.Timestamp)
			awaitAge(c, "done", afterGap.Timestamp)
		})
	}
}
