package standbysim

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/bubble"
)

// The situations that a long run must exercise, in addition to the faults and the disturbed steps.
const (
	audits            = "copies found equal"
	truncatedCopies   = "copies stopped after a truncation"
	overtakenCopies   = "copies stopped after a compaction"
	missedRanges      = "copies that missed deleted records"
	switchOvers       = "switch-overs"
	instantFailovers  = "failovers to an instant"
	keepingFailovers  = "failovers that kept all records"
	timedFailovers    = "failovers that were timed"
	delayedFailovers  = "failovers to an instant with a delayed broker"
	tornTransactions  = "transactions that such a failover tore"
	consumersBeyond   = "consumers beyond the copied end"
	failbacks         = "failbacks"
	savedRecords      = "records left behind and saved"
	checkedBalances   = "pairs of balances checked"
	checkedInputs     = "inputs with one output"
	checkedStatuses   = "checkpoints compared with the ledger"
	checkedOffsets    = "group offsets compared with a mirror's end"
	compactedRecords  = "records that compaction had removed"
	recordsOfUncleans = "records that an unclean election had removed"
)

func situations() []string {
	all := []string{
		audits, truncatedCopies, overtakenCopies, missedRanges, switchOvers, instantFailovers, keepingFailovers,
		timedFailovers, delayedFailovers, tornTransactions, consumersBeyond, failbacks, savedRecords, checkedBalances,
		checkedInputs, checkedStatuses, checkedOffsets, compactedRecords, recordsOfUncleans,
	}
	for _, f := range faults() {
		all = append(all, faultAt(f.name, true), faultAt(f.name, false))
	}
	for _, step := range []string{creation, resync, switchOver, failover, failback} {
		all = append(all, interrupted(step), struck(step))
	}
	return all
}

func faultAt(name string, atSource bool) string {
	if atSource {
		return "source: " + name
	}
	return "standby: " + name
}

func interrupted(step string) string { return step + " interrupted" }

func struck(step string) string { return step + " struck by a fault" }

// A report has the journal of one seed: its steps, and the logs of all nodes.
type report struct {
	seed uint64
	t    *testing.T // of the bubble

	mu      sync.Mutex
	start   time.Time
	covered map[string]int
	journal bytes.Buffer
	first   string // violation
}

// Write adds a line to the journal.
func (r *report) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(&r.journal, "%9.4f %s\n", time.Since(r.start).Seconds(), bytes.TrimSpace(line))
	return len(line), nil
}

func (r *report) handler(site string) slog.Handler {
	withoutTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	text := slog.NewTextHandler(r, &slog.HandlerOptions{ReplaceAttr: withoutTime})
	return text.WithAttrs([]slog.Attr{slog.String("site", site)})
}

// hasUnproved reports whether a cluster has logged that it cannot prove the outcome of the transaction that starts at
// a place.
func (r *report) hasUnproved(s *site, start place) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	const line = `committed records may be lost[^"]*" site=%s on=\d+ partition=%v producer_id=\d+ first_offset=%d\n`
	return regexp.MustCompile(fmt.Sprintf(line, s.name, start.partition, start.offset)).Match(r.journal.Bytes())
}

func (r *report) note(format string, args ...any) { fmt.Fprintf(r, "==== "+format, args...) }

func (r *report) count(situation string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.covered[situation]++
}

func (r *report) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.note("VIOLATION %s", text)
	r.t.Fail()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.first == "" {
		r.first = text
	}
}

// fatal is for the goroutine that takes the steps.
func (r *report) fatal(format string, args ...any) {
	r.violation(format, args...)
	r.t.FailNow()
}

func (r *report) endIfFailed() {
	if r.t.Failed() {
		r.t.FailNow()
	}
}

func (r *report) saveJournal(t *testing.T) (path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	test, _, _ := strings.Cut(t.Name(), "/")
	path = filepath.Join(os.TempDir(), fmt.Sprintf("ottla-sim-%s-%d.log", test, r.seed))
	_ = os.WriteFile(path, r.journal.Bytes(), 0o644)
	return path
}

// abort ends the process with the stacks of all goroutines.
func (r *report) abort(t *testing.T, why string) {
	debug.SetTraceback("all")
	panic(fmt.Sprintf("seed %d: %s; see %s", r.seed, why, r.saveJournal(t)))
}

// finish prints, for a failed run, a line that lets grep summarize a long one.
func (r *report) finish(t *testing.T) {
	if !t.Failed() && os.Getenv("OTTLA_SIM_LOG") == "" {
		return
	}
	path := r.saveJournal(t)
	if !t.Failed() {
		return
	}
	fmt.Printf("FAILED seed %d: %.400q\n", r.seed, r.first)
	test, _, _ := strings.Cut(t.Name(), "/")
	t.Logf("the journal is in %s; a run on the seeded runtime repeats exactly:\n"+
		"OTTLA_SEED=%d %s -run '^%s$' ./internal/test/standbysim", path, r.seed, bubble.GoTest, test)
}
