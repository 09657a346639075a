package output

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

const (
	// clearLine moves the cursor to the start of the line and erases the line.
	clearLine = "\r\x1b[K"
	// noWrap and wrap enclose the line, because only one row of it can be erased.
	noWrap = "\x1b[?7l"
	wrap   = "\x1b[?7h"
)

const (
	showDelay    = time.Second // an operation that ends sooner needs no line
	showInterval = 200 * time.Millisecond
	logInterval  = 5 * time.Second
)

// Progress is the line that shows how far a command has come. A terminal has it redrawn in place. A pipe or a file
// cannot, so its methods differ in what they write there:
//
//	Show   nothing
//	Log    a line every five seconds
//	Bar    a line whenever the number of completed items changes
//	Print  a line for each call
//
// All of them escape control characters. A Progress is safe for concurrent use.
type Progress struct {
	w        io.Writer
	terminal bool

	mu       sync.Mutex
	drawn    bool
	nextShow time.Time // the earliest time at which Show draws
	nextLog  time.Time // the earliest time at which Log writes to a pipe
	done     int       // of the last call of Bar
}

// NewProgress returns a Progress that writes to w.
func NewProgress(w io.Writer) *Progress {
	now := time.Now()
	return &Progress{
		w: w, terminal: IsTerminal(w), nextShow: now.Add(showDelay), nextLog: now.Add(logInterval), done: -1,
	}
}

// OnTerminal reports whether the line is redrawn in place.
func (p *Progress) OnTerminal() bool { return p.terminal }

// Show updates the line on a terminal, after the first second and at most five times per second.
func (p *Progress) Show(format string, a ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.terminal && isDue(&p.nextShow, showInterval) {
		p.print(fmt.Sprintf(format, a...))
	}
}

// Log shows what the command is waiting for.
func (p *Progress) Log(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.terminal || isDue(&p.nextLog, logInterval) {
		p.print(text)
	}
}

// isDue reports whether the time next has come, and if so moves it to one interval from now.
func isDue(next *time.Time, interval time.Duration) bool {
	now := time.Now()
	if now.Before(*next) {
		return false
	}
	*next = now.Add(interval)
	return true
}

// Bar shows that done of total items are complete, with text as the label.
func (p *Progress) Bar(done, total int, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.terminal {
		const width = 30
		full := width
		if total > 0 {
			full = width * done / total
		}
		p.print(fmt.Sprintf("[%s%s] %s", strings.Repeat("█", full), strings.Repeat("·", width-full), text))
	} else if done != p.done {
		p.print(text)
	}
	p.done = done
}

// Print shows text, for a caller that decides itself when an update is due.
func (p *Progress) Print(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.print(text)
}

func (p *Progress) print(text string) {
	if p.terminal {
		fmt.Fprint(p.w, clearLine, noWrap, Escape(text), wrap)
	} else {
		fmt.Fprintln(p.w, Escape(text))
	}
	p.drawn = p.terminal
}

// Write erases the line and then writes b, so that a warning or a log record does not run into the line.
func (p *Progress) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.erase()
	return p.w.Write(b)
}

// Clear erases the line at the end of a step. Log then waits its full interval again.
func (p *Progress) Clear() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.erase()
	p.nextLog = time.Now().Add(logInterval)
}

func (p *Progress) erase() {
	if p.drawn {
		fmt.Fprint(p.w, clearLine)
	}
	p.drawn = false
}

// End keeps the line on the screen, and moves the cursor below it.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn {
		fmt.Fprintln(p.w)
	}
	p.drawn = false
}
