package cli

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// limitMemory tells Go's collector how much the process may take, unless GOMEMLIMIT does; the
// node takes its budgets from that (config.Memory). Left alone, the collector lets the heap grow
// to twice what lives, whatever the container allows.
func limitMemory(log *slog.Logger) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memoryLimit(log, memlimit.FromCgroup, memlimit.FromSystem))
	}
}

// memoryLimit is three quarters of the least that anyone allows, in bytes. The rest is for what
// the kernel counts beside Go's memory: the program's own pages, sockets, the page cache.
func memoryLimit(log *slog.Logger, sources ...memlimit.Provider) int64 {
	limit := uint64(math.MaxInt64) // Go's word for none
	for _, allowed := range sources {
		switch n, err := allowed(); {
		case err == nil:
			limit = min(limit, n/4*3)
		case !errors.Is(err, memlimit.ErrNoLimit):
			log.Debug("a limit of memory cannot be read; if there is one, set GOMEMLIMIT", "error", err)
		}
	}
	return int64(limit)
}
