package sqlcmd

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/text/human"
)

// statusLine shows the progress of a query after its first second, and only on a terminal.
type statusLine struct {
	terminal *os.File // nil if there is none
	start    time.Time
	drawn    bool
	shared   bool // the result also goes to a terminal
	hidden   bool // the cursor is in the middle of a row of the result
}

func newStatusLine(w io.Writer) *statusLine {
	return &statusLine{terminal: terminalOf(w), start: time.Now()}
}

// terminalOf returns w if it is a terminal, and otherwise nil.
func terminalOf(w io.Writer) *os.File {
	if f, ok := w.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}

func (l *statusLine) show(s sql.Status, follow bool) {
	if l.terminal == nil || l.hidden || time.Since(l.start) < time.Second {
		return
	}
	text := describeStatus(s, follow, time.Since(l.start))
	if width, _, err := term.GetSize(int(l.terminal.Fd())); err == nil && width > 0 {
		text = text[:min(len(text), width-1)] // a line that wraps could not be erased
	}
	fmt.Fprint(l.terminal, output.ClearLine+text)
	l.drawn = true
}

func (l *statusLine) clear() {
	if l.drawn {
		fmt.Fprint(l.terminal, output.ClearLine)
		l.drawn = false
	}
}

func describeStatus(s sql.Status, follow bool, elapsed time.Duration) string {
	parts := []string{human.Count(s.Records, "record", "records")}
	if s.Read < s.Total {
		parts = append(parts, fmt.Sprintf("%d%%", s.Read*100/s.Total))
	}
	if !follow || s.Read < s.Total {
		parts = append(parts, elapsed.Round(time.Second).String())
	}
	switch {
	case !s.Timed:
	case s.Watermark == engine.Start:
		parts = append(parts, "no watermark yet (waits for "+s.Holder+")")
	case s.Holder == "":
		parts = append(parts, "watermark "+human.Time(s.Watermark)+" (idle)")
	default:
		parts = append(parts, "watermark "+human.Time(s.Watermark)+" ("+s.Holder+")")
	}
	if s.Timed || s.Late > 0 {
		parts = append(parts, fmt.Sprintf("%d late", s.Late))
	}
	if s.OnDisk > 0 {
		parts = append(parts, output.Bytes(s.OnDisk).String()+" on disk")
	}
	return strings.Join(parts, ", ")
}
