package command

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// LimitMemory sets the Go runtime's soft memory limit, unless GOMEMLIMIT is set. The node derives
// its memory budgets from that limit (config.Memory). Without a limit, the garbage collector lets
// the heap grow to twice the live data, regardless of the container's limit.
func LimitMemory(log *slog.Logger) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memoryLimit(log, memlimit.FromCgroup, memlimit.FromSystem))
	}
}

// CollectLessOften lets 24 MiB more garbage build up between collections, until release is called. A command that
// streams records has little live data, so it would collect after every few megabytes, and each time lose the client's
// pooled buffers. A higher GOGC would also multiply the memory for large records.
func CollectLessOften() (release func()) {
	const allowance = 24 << 20
	ballast := make([]byte, allowance) // counts as live data, but is never touched and so takes no memory
	return func() { runtime.KeepAlive(ballast) }
}

// UsableMemory returns the bytes that the heap may take on this machine, or in this container.
func UsableMemory() int64 {
	return memoryLimit(slog.New(slog.DiscardHandler), memlimit.FromCgroup, memlimit.FromSystem)
}

// memoryLimit returns three quarters of the lowest limit that the sources report, in bytes. The
// rest is left for memory outside the Go runtime: the executable's pages, socket buffers and the
// page cache.
func memoryLimit(log *slog.Logger, sources ...memlimit.Provider) int64 {
	limit := uint64(math.MaxInt64) // the runtime's value for no limit
	for _, allowed := range sources {
		switch n, err := allowed(); {
		case err == nil:
			limit = min(limit, n/4*3)
		case !errors.Is(err, memlimit.ErrNoLimit):
			log.Debug("cannot read a memory limit; if there is one, set GOMEMLIMIT", "error", err)
		}
	}
	return int64(limit)
}
