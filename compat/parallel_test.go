package compat_test

import (
	"sync"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

// fullOnly skips a test unless the run is a full one, and then runs it in parallel with other tests.
// It is for tests that are slow or that start Apache Kafka.
func fullOnly(t *testing.T) {
	t.Helper()
	setUp(t)
	suite.Slow(t)
	t.Parallel()
}

// A subtestGroup runs subtests concurrently. With t.Parallel they would queue behind all
// other top-level tests, while their parent's broker and deadlines keep running.
type subtestGroup struct {
	t     *testing.T
	slots chan struct{}
	wg    sync.WaitGroup
}

// clientsAtOnce is how many clients of one test run at the same time.
const clientsAtOnce = 3

// subtests returns a group that runs at most width subtests of t at a time. The caller
// must call wait before t ends.
func subtests(t *testing.T, width int) *subtestGroup {
	return &subtestGroup{t: t, slots: make(chan struct{}, width)}
}

// run starts a subtest as soon as a slot is free.
func (g *subtestGroup) run(name string, f func(*testing.T)) {
	g.slots <- struct{}{}
	g.wg.Go(func() {
		defer func() { <-g.slots }()
		g.t.Run(name, f)
	})
}

func (g *subtestGroup) wait() { g.wg.Wait() }
