package output

import (
	"bytes"
	"fmt"
	"io"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestScreenClipsToTheTerminalSize(t *testing.T) {
	var out bytes.Buffer
	s := OpenScreen(&out)
	out.Reset()
	s.WriteString("äbcdef\nx\nthird\n\n")
	s.Show(3, 2)
	if want := "\x1b[Häbc\x1b[K\r\nx\x1b[K\x1b[J"; out.String() != want {
		t.Errorf("%q, want %q", &out, want)
	}
}

func TestTablesOnATerminalAreAlignedAndHaveHeadings(t *testing.T) {
	type row struct {
		Name string `json:"topic_name"`
		ISR  int    `json:"in_sync" head:"ISR"`
	}
	s := OpenScreen(io.Discard)
	if err := new(Format).Print(s, []row{{"ä", 1}, {"a-longer-name", 2}}); err != nil {
		t.Fatal(err)
	}
	if want := "TOPIC NAME      ISR\nä               1\na-longer-name   2\n"; s.String() != want {
		t.Errorf("got %q, want %q", s, want)
	}
}

func TestBarInAPipePrintsOnlyChanges(t *testing.T) {
	var out bytes.Buffer
	b := NewProgress(&out)
	for _, done := range []int{0, 0, 2} {
		b.Bar(done, 2, strconv.Itoa(done))
	}
	b.End()
	if out.String() != "0\n2\n" {
		t.Errorf("got %q", &out)
	}
}

func TestProgressOnATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := OpenScreen(io.Discard)
		p := NewProgress(s)
		p.Show("too early")
		time.Sleep(showDelay)
		p.Show("a\nb")
		p.Show("too soon")
		fmt.Fprintln(p, "warning")
		p.Clear() // has nothing to erase
		p.Log("waiting")
		p.End()
		drawn := func(text string) string { return clearLine + noWrap + text + wrap }
		if want := drawn(`a\nb`) + clearLine + "warning\n" + drawn("waiting") + "\n"; s.String() != want {
			t.Errorf("got %q, want %q", s, want)
		}
	})
}

func TestProgressInAPipeLogsAtIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		p := NewProgress(&out)
		for second := range 12 {
			p.Show("only for a terminal")
			p.Log(strconv.Itoa(second))
			time.Sleep(time.Second)
		}
		p.Clear()
		if out.String() != "5\n10\n" {
			t.Errorf("got %q", &out)
		}
	})
}
