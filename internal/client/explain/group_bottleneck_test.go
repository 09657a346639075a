package explain

import (
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

func TestTheFixForASlowGroupFitsItsLoad(t *testing.T) {
	for name, tc := range map[string]struct {
		owners    string  // a letter for each partition
		written   []int64 // the lag is the same, and a partition without writes has no commit
		want, not string
	}{
		"spread, with shared members": {"aab", []int64{100, 90, 90}, "start more consumers", "add partitions"},
		"spread, with a member each":  {"abc", []int64{100, 90, 90}, "alter t --partitions", "key"},
		"one partition":               {"a", []int64{100}, "alter t --partitions", "key"},
		"too few writes to show skew": {"ab", []int64{9, 1}, "alter t --partitions", "key"},
		"hot":                         {"aab", []int64{94, 3, 3}, "t-0 gets 94 % of the writes", "more consumers"},
		"hot, and the others unused":  {"aab", []int64{50, 0, 0}, "t-0 gets 100 % of the writes", "more consumers"},
		"two hot, one member": {
			"aabbcc", []int64{50, 46, 1, 1, 1, 1}, "start more consumers", "add partitions",
		},
	} {
		g := &admin.Group{Members: make([]admin.Member, tc.owners[len(tc.owners)-1]-'a'+1)}
		measured := pace{over: time.Minute, writtenTo: map[model.TopicPartition]int64{}}
		for i, n := range tc.written {
			p := admin.GroupPartition{
				Topic:     "t",
				Partition: int32(i),
				Start:     new(int64),
				End:       &n,
				Member:    tc.owners[i : i+1],
			}
			if n > 0 {
				p.Lag = &n
				measured.writtenTo[partitionID(&p)] = n
			}
			g.Partitions = append(g.Partitions, p)
		}
		skew, fix := measured.bottleneck(g)
		if got := skew + fix; !strings.Contains(got, tc.want) || strings.Contains(got, tc.not) {
			t.Errorf("%s: %s; %s", name, skew, fix)
		}
	}
}
