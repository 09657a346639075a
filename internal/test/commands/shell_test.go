package commands

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/wait"
)

// A shell runs commands in the test's process.
type shell struct {
	t    *testing.T
	dir  string
	dial client.Dial
	// flags returns the flags that tell a command where to connect.
	flags func(command string) string
}

// output collects what the goroutines of a command write.
type output struct {
	mu   sync.Mutex
	text strings.Builder
	// written, if not nil, is called with all text after each write.
	written func(string)
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text.Write(p)
	if o.written != nil {
		o.written(o.text.String())
	}
	return len(p), nil
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

func (s *shell) write(name, text string) {
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *shell) start(ctx context.Context, line, input string, out *output) (code int) {
	h := host()
	for i, part := range strings.Split(strings.ReplaceAll(line, "$DIR", s.dir), "'") {
		if quoted := i%2 == 1; quoted {
			h.Args = append(h.Args, part)
		} else {
			h.Args = append(h.Args, strings.Fields(part)...)
		}
	}
	h.In = strings.NewReader(input)
	h.Out = out
	h.Err = out
	h.Dial = s.dial
	return cli.RunContext(ctx, h)
}

// run returns the exit code of a command, and its standard output and error.
func (s *shell) run(line, input string) (code int, text string) {
	var out output
	ctx, cancel := context.WithTimeout(s.t.Context(), wait.Limit)
	defer cancel()
	code = s.start(ctx, line+" "+s.flags(line), input, &out)
	return code, out.String()
}

// await repeats a command until it succeeds.
func (s *shell) await(line string) {
	s.t.Helper()
	const interval = 250 * time.Millisecond // each try builds the whole command tree and a new client
	err := wait.Every(context.Background(), interval, wait.Limit, func() error {
		if code, text := s.run(line, ""); code != 0 {
			return fmt.Errorf("exit code %d: %s", code, text)
		}
		return nil
	})
	if err != nil {
		s.t.Fatalf("waiting for %s: %v", line, err)
	}
}

func (s *shell) must(line, input string) {
	s.t.Helper()
	if code, text := s.run(line, input); code != 0 {
		s.t.Fatalf("%s: exit code %d\n%s", line, code, text)
	}
}

// readDuring runs each read once, while it calls event. Each starts at a random time within spread.
func (s *shell) readDuring(reads []read, spread time.Duration, what string, event func()) {
	var all sync.WaitGroup
	defer all.Wait()
	for _, r := range reads {
		all.Go(func() {
			_ = retry.Sleep(s.t.Context(), rand.N(spread))
			code, text := s.run(r.command+" "+r.args, "")
			if code != 0 && code != r.code || !strings.Contains(text, r.shows) {
				s.t.Errorf("%s: %s %s: exit code %d, want output with %q:\n%s",
					what, r.command, r.args, code, r.shows, text)
			}
		})
	}
	_ = retry.Sleep(s.t.Context(), spread/2)
	event()
}
