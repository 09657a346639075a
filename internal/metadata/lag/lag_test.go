package lag

import (
	"testing"

	"ottla.dev/ottla/internal/metadata/gap"
)

func TestRecords(t *testing.T) {
	for name, tc := range map[string]struct {
		Partition
		want  int64
		known bool
	}{
		"committed":                {Partition{Committed: 7, Start: None, End: 10}, 3, true},
		"committed beyond the end": {Partition{Committed: 12, End: 10}, 0, true},
		"not committed":            {Partition{Committed: None, Start: 4, End: 10}, 6, true},
		"across a gap":             {Partition{Committed: None, End: 10, Gaps: gap.List{{First: 2, End: 9}}}, 3, true},
		"never written":            {Partition{Committed: None, Start: None}, 0, true},
		"unknown start":            {Partition{Committed: None, Start: None, End: 10}, 0, false},
		"unknown end":              {Partition{Committed: 7, End: None}, 0, false},
	} {
		if n, known := tc.Records(); n != tc.want || known != tc.known {
			t.Errorf("%s: got %d, %t; want %d, %t", name, n, known, tc.want, tc.known)
		}
	}
}
