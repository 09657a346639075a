package sqlcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"golang.org/x/term"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/sql/syntax"
)

const promptHelp = `End a query with a semicolon, as in SELECT * FROM topic LIMIT 10;
Tab completes words, and the arrow keys recall earlier queries. Ctrl-C cancels a query.
\d lists the topics, and \q or Ctrl-D quits.`

// maxLine is the length at which package term stops accepting characters.
const maxLine = 4096

// prompt reads and runs queries until the input ends. SIGINT cancels only the running query.
func (c *invocation) prompt(ctx context.Context, in *os.File) error {
	ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	keys := &keyboard{in: in}
	past := loadHistory(c.host.Warn)
	editor := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{keys, c.host.Err}, "")
	words := &completer{invocation: c, ctx: ctx, list: editor}
	editor.History = past
	editor.AutoCompleteCallback = words.complete
	fmt.Fprintln(c.host.Err, promptHelp)
	for {
		text, err := readStatement(ctx, editor, keys)
		if errors.Is(err, io.EOF) || ctx.Err() != nil {
			fmt.Fprintln(c.host.Err)
			return nil
		}
		past.record(text)
		words.forget()
		switch word := shortcut(text); {
		case err != nil:
		case word == `\q`:
			return nil
		case word == `\d`:
			err = c.listTopics(ctx)
		case word == `\?`:
			fmt.Fprintln(c.host.Err, promptHelp)
		case word != "":
			err = fmt.Errorf(
				"unknown command %q: \\d lists the topics, SELECT * FROM topic LIMIT 5; shows fields, and \\? shows help",
				word)
		default:
			err = c.runTyped(ctx, text)
		}
		if err != nil {
			fmt.Fprintf(c.host.Err, "ottla: %v\n", err)
		}
	}
}

// shortcut returns the command of the prompt that a text is, or "".
func shortcut(text string) string {
	switch word := strings.ToLower(strings.Trim(text, "; \t\n")); {
	case word == `\q`, word == "quit", word == "exit":
		return `\q`
	case word == `\d`, word == `\dt`:
		return `\d`
	case word == "help", word == `\?`, word == `\h`:
		return `\?`
	case strings.HasPrefix(word, `\`):
		return word
	}
	return ""
}

func (c *invocation) listTopics(ctx context.Context) error {
	topics, err := c.topics(ctx)
	for _, topic := range topics {
		fmt.Fprintln(c.host.Out, syntax.Printable(syntax.Quote(topic)))
	}
	return err
}

func (c *invocation) runTyped(ctx context.Context, text string) error {
	for _, err := range syntax.ScriptWithTransactions(text) {
		if err != nil {
			c.tx.hasFailed = c.tx.inBlock
			return withState(err)
		}
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	return c.executeAll(ctx, text)
}

// readStatement reads lines until they are complete. It returns "" after Ctrl-C, and io.EOF if the
// terminal is unusable.
func readStatement(ctx context.Context, editor *term.Terminal, keys *keyboard) (text string, err error) {
	fd := int(keys.in.Fd())
	state, err := term.MakeRaw(fd)
	if err != nil {
		return "", io.EOF
	}
	defer func() { _ = term.Restore(fd, state) }() // it fails only if the terminal has closed
	if width, height, err := term.GetSize(fd); err == nil && width > 0 {
		_ = editor.SetSize(width, height) // a failed write shows in ReadLine
	}
	for editor.SetPrompt("sql> "); ; editor.SetPrompt("...> ") {
		line, err := command.Interruptible(ctx, editor.ReadLine)
		if err != nil && !errors.Is(err, term.ErrPasteIndicator) {
			return "", io.EOF
		}
		if keys.canceled {
			keys.canceled = false
			return "", nil
		}
		text += line
		if len([]rune(line)) >= maxLine {
			return "", fmt.Errorf(
				"line too long: the prompt accepts fewer than %d characters in a line; split it, or pass the query as an argument",
				maxLine)
		}
		if shortcut(text) != "" || syntax.Complete(text) {
			return text, nil
		}
		text += "\n"
	}
}

// keyboard makes Ctrl-C end the line, where package term would end the input. It also turns a tab
// in pasted text into a space.
type keyboard struct {
	in       *os.File
	canceled bool
}

func (k *keyboard) Read(b []byte) (int, error) {
	const ctrlC = 3
	n, err := k.in.Read(b)
	if bytes.IndexByte(b[:n], ctrlC) >= 0 {
		b[0] = '\r'
		n = 1
		k.canceled = true
	}
	for i := range n {
		if b[i] == '\t' && i < n-1 {
			b[i] = ' '
		}
	}
	return n, err
}
