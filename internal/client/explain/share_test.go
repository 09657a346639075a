package explain

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
)

func TestAShareGroupBeyondTheLogEndIsAProblem(t *testing.T) {
	for end, want := range map[int64]string{
		110: "",
		60:  "share group workers skips new records in 1 partition (first: jobs-0): its start offset 110 is beyond",
	} {
		g := &admin.Group{Group: "workers", Type: admin.ShareGroup, Partitions: []admin.GroupPartition{
			{Topic: "jobs", Committed: new(int64(110)), End: &end},
		}}
		var got string
		for _, p := range beyondEndProblems(g) {
			got += p.What
		}
		if !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("the log ends at %d: got %q, want %q", end, got, want)
		}
	}
}
