package output

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// Screen is a full-screen terminal view. Writes are buffered until Show replaces the screen's
// contents with them. It uses the alternate screen buffer, so Close restores the previous contents.
type Screen struct {
	bytes.Buffer
	to io.Writer
}

// OpenScreen switches the terminal to the alternate screen and returns a Screen that draws on it.
func OpenScreen(to io.Writer) *Screen {
	fmt.Fprint(to, "\x1b[?1049h\x1b[?25l") // switch to the alternate screen and hide the cursor
	return &Screen{to: to}
}

// Close restores the cursor and the previous contents of the terminal.
func (s *Screen) Close() { fmt.Fprint(s.to, "\x1b[?25h\x1b[?1049l") }

// Size returns the size of the terminal, or 80 by 24 if it is unknown.
func (s *Screen) Size() (width, height int) {
	if f, ok := s.to.(*os.File); ok {
		if w, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ); err == nil && w.Col > 0 && w.Row > 0 {
			return int(w.Col), int(w.Row)
		}
	}
	return 80, 24
}

// Show draws the buffered output, clipped to width and height, and resets the buffer.
func (s *Screen) Show(width, height int) {
	out := []byte("\x1b[H")
	for i, line := range bytes.Split(bytes.TrimRight(s.Bytes(), "\n"), []byte("\n")) {
		if i == height {
			break
		}
		if i > 0 {
			out = append(out, "\r\n"...)
		}
		for n := 0; n < width && len(line) > 0; n++ {
			_, size := utf8.DecodeRune(line)
			out = append(out, line[:size]...)
			line = line[size:]
		}
		out = append(out, "\x1b[K"...) // erase the rest of the line
	}
	_, _ = s.to.Write(append(out, "\x1b[J"...)) // erase the rest of the screen
	s.Reset()
}

// IsTerminal reports whether w is a Screen or a character device.
func IsTerminal(w io.Writer) bool {
	if _, ok := w.(*Screen); ok {
		return true
	}
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
