package command

import (
	"io/fs"
	"log/slog"
	"math"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestMemoryLimitFollowsSmallestLimit(t *testing.T) {
	fails := func(err error) memlimit.Provider { return func() (uint64, error) { return 0, err } }
	for name, c := range map[string]struct {
		container, machine memlimit.Provider
		want               int64
	}{
		"a small container":          {memlimit.Limit(400), memlimit.Limit(8000), 300},
		"larger than its machine":    {memlimit.Limit(math.MaxUint64), memlimit.Limit(8000), 6000},
		"no container":               {fails(memlimit.ErrNoLimit), memlimit.Limit(8000), 6000},
		"the memory size is unknown": {fails(fs.ErrPermission), fails(memlimit.ErrNoLimit), math.MaxInt64},
	} {
		if got := memoryLimit(slog.New(slog.DiscardHandler), c.container, c.machine); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
