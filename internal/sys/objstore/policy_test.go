package objstore_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memstore"
)

func TestCallsOutlastShortFaults(t *testing.T) {
	for name, rule := range map[string]memstore.Rule{
		"errors":       {Err: memstore.ErrDown},
		"stalls":       {Stall: true},
		"lost replies": {LostReply: true},
		"broken body":  {Op: memstore.OpGet, InBody: true, Err: io.EOF},
		"stalled body": {Op: memstore.OpGet, InBody: true, Stall: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := memstore.New()
				rule.Times = objstore.DefaultPolicy().Retries
				want := []byte(strings.Repeat("0123456789", 99))
				m.Inject(rule)
				check(t, objstore.PutBytes(t.Context(), m, "a", want))
				m.Heal()
				m.Inject(rule)
				got, err := objstore.GetBytes(t.Context(), m, "a")
				check(t, err)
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
		m := memstore.New()
		m.Inject(memstore.Rule{Stall: true})
		for name, err := range objstore.EveryCall(t.Context(), m) {
			if !errors.Is(err, objstore.ErrStalled) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

func TestFailedPutCanTakeEffectLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memstore.New()
		m.Inject(memstore.Rule{Late: time.Minute})
		if err := objstore.PutBytes(t.Context(), m, "a", nil); !errors.Is(err, memstore.ErrDown) ||
			len(m.Keys("")) != 0 {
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
		m := memstore.New()
		m.Set("a", []byte("old old"))
		m.Inject(memstore.Rule{InBody: true, Err: memstore.ErrDown, Times: 1})
		body, err := m.Get(t.Context(), "a", 0, -1)
		check(t, err)
		defer body.Close()
		m.Set("a", []byte("new new"))
		if got, err := io.ReadAll(body); err == nil || !strings.Contains(err.Error(), "replaced") {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

func TestDeadlineOfTheCallerNamesTheLastFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memstore.New()
		m.Down()
		ctx, cancel := context.WithTimeout(t.Context(), 250*time.Millisecond)
		defer cancel()
		if err := objstore.Probe(ctx, m); !errors.Is(err, context.DeadlineExceeded) ||
			!errors.Is(err, memstore.ErrDown) {
			t.Error(err)
		}
	})
}
