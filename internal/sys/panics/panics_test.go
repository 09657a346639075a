package panics_test

import (
	"errors"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sys/panics"
)

func TestPanicOfAGroupReachesTheCaller(t *testing.T) {
	finished := false
	err := panics.Call(func() error {
		var g panics.Group
		var none []int
		g.Go(func() { none[0]++ })
		g.Go(func() { finished = true })
		g.Wait()
		return nil
	})
	got, ok := errors.AsType[*panics.Error](err)
	if !ok || !strings.HasPrefix(got.Place, "panics_test.go:") || !finished {
		t.Errorf("got %v; the other goroutine has finished: %v", err, finished)
	}
}
