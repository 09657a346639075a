package config

import (
	"maps"
	"math"
	"testing"
)

func TestBudgetsAreSharesOfTheMemoryUnlessTheyAreSet(t *testing.T) {
	const mib = 1 << 20
	set := map[string]string{"queued.max.request.bytes": "209715200", "log.cleaner.dedupe.buffer.size": "134217728"}
	for _, c := range []struct {
		memory Memory
		set    map[string]string
		want   [4]int64 // requests, decoded, sessions, keys; in MiB
	}{
		{0, nil, [4]int64{64, 192, 128, 128}},
		{math.MaxInt64, nil, [4]int64{64, 192, 128, 128}},
		{1024 * mib, nil, [4]int64{64, 192, 128, 128}},
		{96 * mib, nil, [4]int64{12, 24, 12, 12}},
		{1, nil, [4]int64{8, 8, 8, 8}},
		{96 * mib, set, [4]int64{200, 24, 12, 128}},
	} {
		props := Default()
		maps.Copy(props, c.set)
		s, _, err := Load(props)
		if err != nil {
			t.Fatal(err)
		}
		m := c.memory
		got := [4]int64{m.Requests(s) / mib, m.Decoded(s) / mib, m.Sessions() / mib, m.Keys(s) / mib}
		if got != c.want {
			t.Errorf("%d bytes with %v: %v MiB, want %v", m, c.set, got, c.want)
		}
	}
}
