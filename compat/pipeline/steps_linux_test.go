package pipeline_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A step is a code block of commands on a page of the manual.
type step struct {
	script string
	output string // the block tagged "text" that follows it, if there is one
}

// fence matches a code block. A comment before it excludes a block that does not end, or that needs
// more than the page provides.
var fence = regexp.MustCompile("(?ms)^(<!-- not run -->\n)?```(\\w*)\n(.*?)^```")

// readSteps returns the blocks of a page that are untagged or tagged "sh".
func readSteps(t *testing.T, page string) (steps []step) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../docs/users", page))
	if err != nil {
		t.Fatal(err)
	}
	blocks := fence.FindAllStringSubmatch(string(text), -1)
	for i, block := range blocks {
		isScript := block[2] == "" || block[2] == "sh"
		if block[1] != "" || !isScript {
			continue
		}
		s := step{script: block[3]}
		if i+1 < len(blocks) && blocks[i+1][2] == "text" {
			s.output = blocks[i+1][3]
		}
		steps = append(steps, s)
	}
	if !slices.ContainsFunc(steps, func(s step) bool { return s.output != "" }) {
		t.Fatalf("%s shows no output", page)
	}
	return steps
}

// followGuide starts a node, and follows a page.
func (r *reader) followGuide(page string) {
	r.Helper()
	r.run("ottla serve\n")
	for _, s := range readSteps(r.T, page) {
		r.follow(s)
	}
}

// observes matches a command that changes nothing, and whose output follows earlier steps with a delay.
var observes = regexp.MustCompile(
	`\A(psql postgres:|cat \S+\n|ottla connect status|ottla sql 'SELECT|ottla consume (dlq|shop)\.).*\n?\z`)

// follow runs a step on a terminal, and compares its output with the page's.
func (r *reader) follow(s step) {
	r.Helper()
	switch {
	case serveLine.MatchString(s.script):
		r.run(s.script)
		wait.For(r.T, "the node's output", func() error { // it is ready before it has printed everything
			if printed := r.node.Output(); s.output != "" && !matches(s.output, printed) {
				return fmt.Errorf("the node printed\n%s\nbut the page shows\n%s", printed, s.output)
			}
			return nil
		})
	case observes.MatchString(s.script):
		wait.For(r.T, s.script, r.node.WhileRunning(func() error { return r.try(s) }))
	default:
		if err := r.try(s); err != nil {
			r.Errorf("%s%v", s.script, err)
		}
	}
}

func (r *reader) try(s step) error {
	printed, err := r.onTerminal(s.script)
	showsAnError := strings.HasPrefix(s.output, "ottla: ")
	if err != nil && !showsAnError {
		return fmt.Errorf("%w; it printed\n%s", err, printed)
	}
	if s.output != "" && !matches(s.output, printed) {
		return fmt.Errorf("it printed\n%s\nbut the page shows\n%s", printed, s.output)
	}
	return nil
}

// onTerminal runs a script, and returns the text that remains on its terminal. Commands print
// tables only there.
func (r *reader) onTerminal(script string) (string, error) {
	ctx, cancel := context.WithTimeout(r.Context(), testbed.Timeout)
	defer cancel()
	shell := r.shell(script)
	cmd := exec.CommandContext(ctx, shell.Path, shell.Args[1:]...)
	cmd.Dir = shell.Dir
	cmd.Env = slices.Concat(shell.Env, []string{"PAGER=cat"})
	terminal := testbed.StartOnTerminal(r.T, cmd)
	defer terminal.Close()
	if err := terminal.SetReadDeadline(time.Now().Add(testbed.Timeout)); err != nil {
		return "", err
	}
	user := &confirmingUser{keyboard: terminal}
	_, _ = io.Copy(user, terminal) // on Linux it ends with EIO when the script exits
	return screen(user.printed.String()), cmd.Wait()
}

// A confirmingUser collects the output of a terminal, and answers each question with yes.
type confirmingUser struct {
	keyboard io.Writer
	printed  strings.Builder
}

func (u *confirmingUser) Write(p []byte) (n int, err error) {
	u.printed.Write(p)
	if strings.HasSuffix(u.printed.String(), "[y/N] ") {
		_, err = io.WriteString(u.keyboard, "y\n")
	}
	return len(p), err
}

var (
	escapeSequence = regexp.MustCompile(`\x1b\[[0-9;?]*[a-zA-Z]`)
	overwritten    = regexp.MustCompile(`(?m)^.*\r`)
	spaces         = regexp.MustCompile(`[ \t]+`)
	omittedLines   = regexp.MustCompile(`(?m)^…\n`)

	// varying matches what differs between two runs.
	varying = regexp.MustCompile(strings.Join([]string{
		`\d{4}-\d\d-\d\dT[\d:.]+Z`,          // a time
		`127\.0\.0\.1:\d+`,                  // an address
		`(?:id|cluster) [\w-]{22}`,          // a topic's or a cluster's ID
		`\b\d+(?:\.\d+)? ?(?:B|kB|MB|ms)\b`, // a size or a duration
		`[_-][0-9a-f]{8}\b`,                 // a hash in a name
	}, "|"))
)

// screen returns what a terminal shows after it has received printed.
func screen(printed string) string {
	printed = escapeSequence.ReplaceAllString(strings.ReplaceAll(printed, "\r\n", "\n"), "")
	return overwritten.ReplaceAllString(printed, "")
}

// matches reports whether a page shows what was printed, apart from spacing and varying values.
// On the page, "…" stands for any text. A line with nothing else also stands for no line, because a command that
// ends before its first progress report prints no progress bar.
func matches(shown, printed string) bool {
	pattern := omittedLines.ReplaceAllLiteralString(regexp.QuoteMeta(canonical(shown)), `(?:.*\n)?`)
	pattern = strings.ReplaceAll(pattern, "…", ".*")
	return regexp.MustCompile(`(?s)\A` + pattern + `\z`).MatchString(canonical(printed))
}

func canonical(text string) string {
	var lines []string
	for line := range strings.Lines(varying.ReplaceAllString(text, "*")) {
		lines = append(lines, spaces.ReplaceAllString(strings.TrimSpace(line), " "))
	}
	return strings.TrimSpace(strings.Join(lines, "\n"))
}
