package jdbc

import (
	"database/sql/driver"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modernc.org/sqlite"
)

// sqliteClock replaces unixepoch('subsec'), with which the source reads SQLite's clock. The driver has
// one set of functions for the whole process and cannot remove one, so the replacement returns the
// real time while no test has set another.
var sqliteClock = sync.OnceValue(func() *atomic.Pointer[time.Time] {
	var fixed atomic.Pointer[time.Time]
	sqlite.MustRegisterScalarFunction("unixepoch", 1,
		func(*sqlite.FunctionContext, []driver.Value) (driver.Value, error) {
			now := time.Now()
			if set := fixed.Load(); set != nil {
				now = *set
			}
			return float64(now.UnixMilli()) / 1000, nil
		})
	return &fixed
})

// setSQLiteClock stops the clock of SQLite at a time, until the test ends. It affects only the
// connections that are opened after its first call, and the test must not be parallel.
func setSQLiteClock(t *testing.T, now time.Time) {
	sqliteClock().Store(&now)
	t.Cleanup(func() { sqliteClock().Store(nil) })
}
