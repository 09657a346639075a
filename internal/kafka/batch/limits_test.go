package batch

import (
	"errors"
	"strings"
	"testing"
)

func TestDecompressionFollowsTheLimits(t *testing.T) {
	const size = 4 << 20
	b := bomb(t, Zstd, size)
	for _, c := range []struct {
		limits    Limits
		maxRecord int64
		accepted  bool
	}{
		{Limits{Base: 1 << 20, Ratio: 100}, anyRecord, false},
		{Limits{Base: 5 << 20, Ratio: 100}, anyRecord, true},
		{Limits{Base: 1 << 20, Ratio: 100_000}, anyRecord, true},
		{Limits{Base: 1 << 20, Ratio: 100}, size + 100, true},
	} {
		rules := liberal
		rules.MaxDecompressed = c.maxRecord
		_, err := NewCodecsWith(c.limits).Validate(b, rules)
		if (err == nil) != c.accepted ||
			err != nil &&
				(!errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "ottla.decompression.max.ratio")) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestSkimDoesNotLoadLargeRecords(t *testing.T) {
	b := bomb(t, Gzip, 24<<20)
	c := NewCodecs()
	var timestamps []int64
	n := allocated(func() {
		timestamps = nil
		for r, err := range c.Skim(b) {
			if err != nil {
				t.Error(err)
			}
			timestamps = append(timestamps, r.Timestamp)
		}
	})
	if n > 6<<20 || len(timestamps) != 1 || timestamps[0] != 2000 {
		t.Errorf("timestamps %v, %d bytes allocated", timestamps, n)
	}
}
