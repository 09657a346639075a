package objstore

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestCallsOutlastShortFaults(t *testing.T) {
	for name, rule := range map[string]Rule{
		"errors":       {Err: ErrDown},
		"stalls":       {Stall: true},
		"lost replies": {LostReply: true},
		"broken body":  {Op: OpGet, InBody: true, Err: io.EOF},
		"stalled body": {Op: OpGet, InBody: true, Stall: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := NewMemory()
				rule.Times = DefaultPolicy().Retries
				want := []byte(strings.Repeat("0123456789", 99))
				m.Inject(rule)
				must(t, PutBytes(t.Context(), m, "a", want))
				m.Heal()
				m.Inject(rule)
				got, err := GetBytes(t.Context(), m, "a")
				must(t, err)
				if !bytes.Equal(got, want) {
					t.Errorf("read %q", got)
				}
				if counts := m.Counts(); counts.Gets != rule.Times+1 || counts.BytesGot != int64(len(want)) {
					t.Errorf("counts: %+v", counts)
				}
			})
		})
	}
}

func TestEveryCallEndsOnASilentStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory()
		m.Inject(Rule{Stall: true})
		for name, err := range everyCall(t.Context(), m) {
			if !errors.Is(err, ErrStalled) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

// everyCall makes each kind of call, and returns their errors.
func everyCall(ctx context.Context, store Store) map[string]error {
	errs := map[string]error{"List": nil}
	errs["Put"] = PutBytes(ctx, store, "a", []byte("x"))
	_, errs["Get"] = GetBytes(ctx, store, "a")
	_, errs["Stat"] = store.Stat(ctx, "a")
	for _, err := range store.List(ctx, "") {
		errs["List"] = err
	}
	errs["Delete"] = store.Delete(ctx, "a")
	errs["AbortUploads"] = store.AbortUploads(ctx, "", time.Now())
	return errs
}

func TestFailedPutCanTakeEffectLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory()
		m.Inject(Rule{Late: time.Minute})
		if err := PutBytes(t.Context(), m, "a", nil); !errors.Is(err, ErrDown) || len(m.Keys("")) != 0 {
			t.Fatalf("error %v, keys %v", err, m.Keys(""))
		}
		<-time.After(2 * time.Minute)
		if len(m.Keys("")) != 1 {
			t.Error("the Put had no effect")
		}
	})
}

func TestResumedReadDoesNotMixTwoObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory()
		m.Set("a", []byte("old old"))
		m.Inject(Rule{InBody: true, Err: ErrDown, Times: 1})
		body, err := m.Get(t.Context(), "a", 0, -1)
		must(t, err)
		defer body.Close()
		m.Set("a", []byte("new new"))
		if got, err := io.ReadAll(body); err == nil || !strings.Contains(err.Error(), "replaced") {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

func TestDeadlineOfTheCallerNamesTheLastFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory()
		m.Down()
		ctx, cancel := context.WithTimeout(t.Context(), 250*time.Millisecond)
		defer cancel()
		if err := Probe(ctx, m); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrDown) {
			t.Error(err)
		}
	})
}
