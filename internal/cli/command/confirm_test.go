package command

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
)

func TestOnlyYesConfirms(t *testing.T) {
	for answer, want := range map[string]error{
		"y\n":     nil,
		" YES \n": nil,
		"\n":      errNotConfirmed,
		"no\n":    errNotConfirmed,
		"":        errNotConfirmed,
	} {
		if err := Confirm(t.Context(), strings.NewReader(answer), io.Discard); !errors.Is(err, want) {
			t.Errorf("answer %q: got %v, want %v", answer, err, want)
		}
	}
}

func TestInterruptEndsTheQuestion(t *testing.T) {
	in, keyboard := io.Pipe()
	defer keyboard.Close()
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	if err := Confirm(ctx, in, io.Discard); !errors.Is(err, errNotConfirmed) {
		t.Errorf("got %v", err)
	}
}
