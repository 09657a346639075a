package sqlcmd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/sql/syntax"
)

const historyLength = 1000

// history is the term.History of the prompt, kept in a file with a line for each entry.
type history struct {
	path    string // "" if it cannot be saved
	entries []string
	warn    func(format string, a ...any)
}

func loadHistory(warn func(string, ...any)) *history {
	h := &history{warn: warn}
	dir, err := os.UserConfigDir()
	if err != nil {
		h.fail(err)
		return h
	}
	h.path = filepath.Join(dir, "ottla", "sql_history")
	data, err := os.ReadFile(h.path)
	for line := range strings.Lines(string(data)) {
		h.entries = append(h.entries, strings.TrimSpace(syntax.Printable(line)))
	}
	if len(h.entries) > 2*historyLength {
		h.entries = h.entries[len(h.entries)-historyLength:]
		err = os.WriteFile(h.path, []byte(strings.Join(h.entries, "\n")+"\n"), 0o600)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		h.fail(err)
	}
	return h
}

func (h *history) fail(err error) {
	h.path = ""
	h.warn("the history of queries will not be saved: %v", err)
}

// Add ignores the single lines that package term reports; see record.
func (*history) Add(string)        {}
func (h *history) Len() int        { return len(h.entries) }
func (h *history) At(i int) string { return h.entries[len(h.entries)-1-i] }

// record adds a statement as one line, unless that could turn a part of it into a comment.
func (h *history) record(text string) {
	if !strings.Contains(text, "--") {
		text = strings.ReplaceAll(text, "\n", " ")
	}
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" || h.Len() > 0 && h.At(0) == line {
			continue
		}
		h.entries = append(h.entries, line)
		if h.path != "" {
			if err := h.save(line); err != nil {
				h.fail(err)
			}
		}
	}
}

func (h *history) save(line string) error {
	if err := os.MkdirAll(filepath.Dir(h.path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(h.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line + "\n")
	return errors.Join(err, f.Close())
}
