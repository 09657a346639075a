package logwriter

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// gate is a destination that blocks until open is closed.
type gate struct {
	open chan struct{}
	text bytes.Buffer
}

func (g *gate) Write(p []byte) (int, error) {
	<-g.open
	return g.text.Write(p)
}

func TestALineIsWrittenBeforeWriteReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text bytes.Buffer
		w := New(&text)
		for _, want := range []string{"line\n", "line\nline\n"} {
			fmt.Fprintln(w, "line")
			if text.String() != want {
				t.Errorf("got %q, want %q", &text, want)
			}
		}
	})
}

func TestABlockedDestinationCostsOnePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lineBytes = 1 << 10
		const kept = 1 + maxBacklog/lineBytes // the first line is already at the destination
		line := func(i int) string { return fmt.Sprintf("%0*d\n", lineBytes-1, i) }
		to := &gate{open: make(chan struct{})}
		w := New(to)
		began := time.Now()
		for i := range kept + 7 {
			fmt.Fprint(w, line(i))
		}
		w.Flush()
		if took := time.Since(began); took != writeTimeout+flushTimeout {
			t.Errorf("writing and flushing took %v", took)
		}

		close(to.open)
		w.Flush()
		fmt.Fprintln(w, "later")
		var want strings.Builder
		for i := range kept {
			want.WriteString(line(i))
		}
		rest, ok := strings.CutPrefix(to.text.String(), want.String())
		if !ok || strings.Count(rest, "\n") != 2 || !strings.HasSuffix(rest, "dropped\" lines=7\nlater\n") {
			t.Errorf("the kept lines are in order: %v; they are followed by %.200q", ok, rest)
		}
	})
}
