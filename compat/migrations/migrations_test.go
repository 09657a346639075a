// Package migrations_test checks that the copies of a captured table survive the migrations of ordinary projects.
//
// Each seed has a database with the table orders, which it migrates, and the table notes, which it does not. A capture
// connector with only its required properties feeds every kind of target. An application writes all the time, the
// connectors are stopped and restarted, and the node is killed once. In the end, each copy of orders must equal the
// table or have a status that names it, and each copy of notes must be equal.
//
// The seeds of a wave run at the same time, and share the servers and the node.
package migrations_test

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

const (
	seedsPerWave = 20
	// wantEqualPercent of the seeds must end with all copies equal, if there are seedsForShare or more. A view that has
	// lost a column of its SELECT is exempt, and counted apart: no result would be right for it.
	wantEqualPercent = 95
	seedsForShare    = 100
)

var repairMode = flag.String("repair", "", "ottla.repair.mode of the capture connectors; manual shows what repair does")

func TestSmokeCopiesSurviveMigrations(t *testing.T) {
	testbed.Require(t)
	exe := testbed.Ottla(t)
	var search *testbed.REST
	if suite.Full() { // its server takes long to start
		search = new(testbed.StartOpenSearch(t))
	}
	// A seed always has the same number of its wave, on which the server's options depend.
	waves := map[uint64][]uint64{}
	for _, n := range seed.Each(2) {
		number := (n - 1) / seedsPerWave
		waves[number] = append(waves[number], n)
	}
	for _, kind := range []sourceKind{
		{name: "PostgreSQL", prefix: "pg", start: startPostgres},
		{name: "MySQL", prefix: "my", start: startMySQL},
		{name: "MongoDB", prefix: "mongo", start: startMongoDB},
	} {
		t.Run(kind.name, func(t *testing.T) {
			t.Parallel()
			results := &tally{counts: map[string]int{}}
			t.Cleanup(func() { results.report(t) })
			for _, number := range slices.Sorted(maps.Keys(waves)) {
				t.Run(fmt.Sprint("wave=", number), func(t *testing.T) {
					t.Parallel()
					startWave(t, exe, search, kind, number).run(waves[number], results)
				})
			}
		})
	}
}

// A tally counts the outcomes of one database's seeds.
type tally struct {
	mu                   sync.Mutex
	seeds, equal, failed int
	outdatedViews        int            // among the equal seeds
	counts               map[string]int // of migrations, faults, and copies that are not equal
}

func (c *tally) add(h *history) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seeds++
	if h.Failed() {
		c.failed++
	} else if h.allEqual {
		c.equal++
		if h.viewOutdated {
			c.outdatedViews++
		}
	}
	for _, event := range h.events {
		c.counts[event]++
	}
}

func (c *tally) report(t *testing.T) {
	var table strings.Builder
	for _, event := range slices.Sorted(maps.Keys(c.counts)) {
		fmt.Fprintf(&table, "\n%8d %s", c.counts[event], event)
	}
	t.Logf("%s: of %d seeds, %d ended with all copies equal, %d with all but a view that has failed because a column "+
		"of its SELECT is gone, %d with another status that names the table, and %d failed.%s",
		t.Name(), c.seeds, c.equal-c.outdatedViews, c.outdatedViews, c.seeds-c.equal-c.failed, c.failed, &table)
	if c.seeds >= seedsForShare && c.equal*100 < c.seeds*wantEqualPercent {
		t.Errorf("fewer than %d %% of the seeds ended equal, apart from such views", wantEqualPercent)
	}
}
