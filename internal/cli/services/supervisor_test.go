package services

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestUnavailableServiceShowsTheCurrentCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		s := supervise(slog.New(slog.DiscardHandler), func(ctx context.Context, waiting func(error)) (backend, error) {
			if attempts++; attempts == 1 {
				return nil, errors.New("denied")
			}
			time.Sleep(time.Minute)
			waiting(errors.New("no coordinator"))
			<-ctx.Done()
			return nil, ctx.Err()
		})
		defer s.Close(context.Background())
		for _, step := range []struct {
			after time.Duration
			want  string
		}{
			{time.Second, "denied"},
			{30 * time.Second, "waiting for the cluster for 31s"},
			{time.Hour, "no coordinator"},
		} {
			time.Sleep(step.after)
			if _, cause := s.state(); !strings.HasPrefix(cause, step.want) {
				t.Errorf("got %q, want %q", cause, step.want)
			}
		}
	})
}
