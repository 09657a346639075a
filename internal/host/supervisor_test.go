package host

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
)

func discard() *slog.Logger { return slog.New(slog.DiscardHandler) }

// fakeBackend fails when its channel delivers an error.
type fakeBackend struct {
	failed  chan error
	problem error
}

func (fakeBackend) Handler() http.Handler       { return http.NotFoundHandler() }
func (b fakeBackend) Failed() <-chan error      { return b.failed }
func (b fakeBackend) Problem() error            { return b.problem }
func (fakeBackend) Close(context.Context) error { return nil }

func TestServiceThatDoesNotWorkIsFailedWithinTwentySeconds(t *testing.T) {
	denied := errors.New("denied")
	for name, open := range map[string]attempt{
		"each attempt fails": func(context.Context, func(error)) (backend, error) { return nil, denied },
		"one attempt keeps retrying": func(ctx context.Context, waiting func(error)) (backend, error) {
			waiting(denied)
			<-ctx.Done()
			return nil, ctx.Err()
		},
		"each start is followed by a failure": func(context.Context, func(error)) (backend, error) {
			b := fakeBackend{failed: make(chan error, 1)}
			b.failed <- denied
			return b, nil
		},
		"it runs, but knows of a problem": func(context.Context, func(error)) (backend, error) {
			return fakeBackend{problem: denied}, nil
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := supervise(discard(), nil, open)
			defer s.Close(context.Background())
			time.Sleep(20 * time.Second)
			synctest.Wait()
			if part := s.part("x"); part.State != condition.Failed || part.Cause != "denied" {
				t.Errorf("%s: got %+v", name, part)
			}
		})
	}
}

func TestServiceIsStartingWhileItRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := fakeBackend{failed: make(chan error)}
		s := supervise(discard(), nil, func(context.Context, func(error)) (backend, error) { return b, nil })
		defer s.Close(context.Background())
		expect := func(want condition.State) {
			t.Helper()
			synctest.Wait()
			if part := s.part("x"); part.State != want {
				t.Errorf("got %+v, want %s", part, want)
			}
		}
		time.Sleep(time.Hour)
		expect(condition.Working)
		b.failed <- errors.New("lost")
		expect(condition.Starting)
		time.Sleep(time.Second)
		expect(condition.Working)
	})
}

func TestUnavailableServiceShowsTheCurrentCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		s := supervise(discard(), nil, func(ctx context.Context, waiting func(error)) (backend, error) {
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
			if cause := s.state().cause; !strings.HasPrefix(cause, step.want) {
				t.Errorf("got %q, want %q", cause, step.want)
			}
		}
	})
}
