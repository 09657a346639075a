package errcode_test

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"ottla.dev/ottla/internal/text/errcode"
)

func TestACodeSurvivesWrappingAndChangesNoMessage(t *testing.T) {
	err := fmt.Errorf("task 0: %w", errcode.With(errcode.TaskTimeout, io.EOF))
	if err.Error() != "task 0: EOF" || errcode.Of(err) != errcode.TaskTimeout {
		t.Errorf("got %q with the code %q", err, errcode.Of(err))
	}
	if !errors.Is(err, errcode.TaskTimeout) || !errors.Is(err, io.EOF) || errors.Is(err, errcode.NotStopped) {
		t.Error("the error must match its code and its cause, and no other code")
	}
	if errcode.Of(io.EOF) != errcode.Other || errcode.Of(errcode.With(errcode.Other, nil)) != "" {
		t.Error("every error must have a code, and nil none")
	}
}
