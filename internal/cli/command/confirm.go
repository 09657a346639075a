package command

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

// Confirm asks a user at a terminal whether to go on, and fails unless the answer is yes. It does not ask a script.
func (h Host) Confirm(ctx context.Context) error {
	if !h.Interactive() {
		return nil
	}
	return Confirm(ctx, h.In, h.Err)
}

// WarnAndConfirm prints warnings. If there are any, it asks a user at a terminal whether to go on.
func (h Host) WarnAndConfirm(ctx context.Context, warnings []string, isConfirmed bool) error {
	h.WarnEach(warnings)
	if len(warnings) == 0 || isConfirmed {
		return nil
	}
	return h.Confirm(ctx)
}

// YesFlag adds the flag that answers the question of WarnAndConfirm.
func YesFlag(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVar(yes, "yes", false, "do not ask for confirmation")
}

// ReadPassword asks a user at a terminal for a password, without showing it. It returns "" to a script.
func (h Host) ReadPassword(ctx context.Context, prompt string) (string, error) {
	in, isFile := h.In.(*os.File)
	if !isFile || !h.Interactive() {
		return "", nil
	}
	state, err := term.GetState(int(in.Fd()))
	if err != nil {
		return "", err
	}
	fmt.Fprint(h.Err, prompt)
	defer fmt.Fprintln(h.Err)
	password, err := Interruptible(ctx, func() ([]byte, error) { return term.ReadPassword(int(in.Fd())) })
	if err != nil && errors.Is(err, ctx.Err()) { // the read cannot be canceled, and has switched the echo off
		return "", errors.Join(err, term.Restore(int(in.Fd()), state))
	}
	return string(password), err
}

var errNotConfirmed = errors.New("not confirmed; nothing was changed")

// Interactive reports whether a user is there to answer a question. A script that redirects any of the
// three streams is never asked. output.IsTerminal would take /dev/null for a terminal.
func (h Host) Interactive() bool {
	for _, stream := range []any{h.In, h.Out, h.Err} {
		f, isFile := stream.(*os.File)
		if !isFile || !term.IsTerminal(int(f.Fd())) {
			return false
		}
	}
	return true
}

// Confirm asks whether to go on, and returns errNotConfirmed unless the answer is yes.
func Confirm(ctx context.Context, in io.Reader, prompt io.Writer) error {
	if !Ask(ctx, in, prompt, "Continue?") {
		return errNotConfirmed
	}
	return nil
}

// Ask reports whether the answer to a question is yes.
func Ask(ctx context.Context, in io.Reader, prompt io.Writer, question string) bool {
	fmt.Fprint(prompt, question, " [y/N] ")
	answer, err := Interruptible(ctx, func() (string, error) { // Ctrl-C cancels ctx, but does not interrupt the read
		line, _ := bufio.NewReader(in).ReadString('\n') // the end of the input means no
		return strings.ToLower(strings.TrimSpace(line)), nil
	})
	if err != nil {
		fmt.Fprintln(prompt)
	}
	return answer == "y" || answer == "yes"
}
