package tpch_test

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/test/testbed"
)

// BenchmarkConcurrentScans runs a query on all connections that a server allows, and fails if the node grows by more
// than the memory that its queries share.
func BenchmarkConcurrentScans(b *testing.B) {
	g := rig{b, testbed.TPCH(b, *scale)}
	first, broker := g.startOttla()
	conns := []*pgx.Conn{first}
	for len(conns) < pgwire.DefaultMaxConnections {
		conn, err := pgx.ConnectConfig(b.Context(), first.Config())
		g.check(err)
		defer conn.Close(b.Context())
		conns = append(conns, conn)
	}

	idle := g.anonymousMemory(broker.PID())
	fmt.Printf("The idle node has %d MiB, and its queries share %d MiB.\n\n", idle>>20, pgwire.DefaultMemory>>20)
	fmt.Println("| Rows from | Queries | Time | Peak of anonymous memory |")
	fmt.Println("|---|--:|--:|--:|")
	for _, c := range []struct{ source, text string }{
		// The cache has no pseudo-columns.
		{"the topic", `SELECT o_custkey, max(o_comment), max(_offset) FROM orders GROUP BY 1 ORDER BY 1 LIMIT 10`},
		{"the cache", `SELECT o_custkey, max(o_comment) FROM orders GROUP BY 1 ORDER BY 1 LIMIT 10`},
	} {
		start := time.Now()
		peak := g.peakMemory(broker.PID(), conns, c.text)
		fmt.Printf("| %s | %d | %.1f s | %d MiB |\n", c.source, len(conns), time.Since(start).Seconds(), peak>>20)
		if peak-idle > pgwire.DefaultMemory {
			b.Errorf("with rows from %s, the node grew by %d MiB", c.source, (peak-idle)>>20)
		}
	}
}

// peakMemory samples the memory of a process while each connection runs a query.
func (g rig) peakMemory(pid int, conns []*pgx.Conn, text string) (peak int64) {
	const interval = 10 * time.Millisecond
	var clients sync.WaitGroup
	for _, conn := range conns {
		clients.Go(func() {
			if _, err := conn.PgConn().Exec(g.b.Context(), text).ReadAll(); err != nil {
				g.b.Error(err)
			}
		})
	}
	done := make(chan struct{})
	go func() {
		clients.Wait()
		close(done)
	}()
	for samples := time.Tick(interval); ; {
		peak = max(peak, g.anonymousMemory(pid))
		select {
		case <-samples:
		case <-done:
			return peak
		}
	}
}

// anonymousMemory returns the resident bytes of a process, without the pages of files.
func (g rig) anonymousMemory(pid int) int64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	g.check(err)
	found := regexp.MustCompile(`RssAnon:\s+(\d+) kB`).FindSubmatch(status)
	if found == nil {
		g.b.Fatal("the status of the process lacks RssAnon")
	}
	kB, err := strconv.ParseInt(string(found[1]), 10, 64)
	g.check(err)
	return kB << 10
}
