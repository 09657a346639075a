package output

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

// ClearLine moves the cursor to the start of the line and erases the line.
const ClearLine = "\r\x1b[K"

// Bar shows progress as a bar on a terminal. Elsewhere it prints one line whenever the number
// of completed items changes.
type Bar struct {
	w     io.Writer
	last  int // the number of completed items that was last printed
	drawn bool
}

// NewBar returns a Bar that writes to w.
func NewBar(w io.Writer) *Bar { return &Bar{w: w, last: -1} }

// Show reports that done of total items are complete, with text as the label.
func (b *Bar) Show(done, total int, text string) {
	if !IsTerminal(b.w) {
		if done != b.last {
			fmt.Fprintln(b.w, text)
		}
		b.last = done
		return
	}
	const width = 30
	full := width
	if total > 0 {
		full = width * done / total
	}
	fmt.Fprintf(b.w, "\r[%s%s] %s\x1b[K", strings.Repeat("█", full), strings.Repeat("·", width-full), text)
	b.drawn = true
}

// End moves the cursor to the line below the bar, if a bar was drawn.
func (b *Bar) End() {
	if b.drawn {
		fmt.Fprintln(b.w)
		b.drawn = false
	}
}

// ByteProgress is a status line that shows how many bytes a long operation has processed. It
// appears after one second, and only on a terminal. It is safe for concurrent use.
type ByteProgress struct {
	w     io.Writer // nil if the output is not a terminal
	label string
	start time.Time

	mu    sync.Mutex
	next  time.Time // the earliest time of the next update
	drawn bool
}

// NewByteProgress returns a ByteProgress that writes to w.
func NewByteProgress(w io.Writer, label string) *ByteProgress {
	now := time.Now()
	p := &ByteProgress{label: label, start: now, next: now.Add(time.Second)}
	if IsTerminal(w) {
		p.w = w
	}
	return p
}

// Show updates the line, at most five times per second.
func (p *ByteProgress) Show(done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.w == nil || total == 0 || now.Before(p.next) {
		return
	}
	p.next = now.Add(200 * time.Millisecond)
	p.drawn = true
	fmt.Fprintf(p.w, ClearLine+"%s: %d of %d MB, %d%%, %s", p.label, done>>20, total>>20, done*100/total,
		now.Sub(p.start).Round(time.Second))
}

// Clear erases the line.
func (p *ByteProgress) Clear() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn {
		fmt.Fprint(p.w, ClearLine)
		p.drawn = false
	}
}
