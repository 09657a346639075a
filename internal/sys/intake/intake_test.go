package intake

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
)

func TestScanCountsWhatADecoderSees(t *testing.T) {
	for text, want := range map[string]Shape{
		`{"a":[1,{}]}`:       {Bytes: 12, Objects: 2, Elements: 2, PathBytes: 2 + 6 + 6},
		`"[{,\"[{,"`:         {Bytes: 10},
		`["\\",{}]`:          {Bytes: 9, Objects: 1, Elements: 2, PathBytes: 8},
		"\"<\xff\u00e9\"\n":  {Bytes: 7 + 2*escapeGrowth, Lines: 1},
		`]]a,b"`:             {Bytes: 6, Elements: 1, PathBytes: 4},
		`{` + members(10):    {Bytes: 51, Objects: 1, Members: 2, PathBytes: 10},
		`{"":{` + members(8): {Bytes: 45, Objects: 2, PathBytes: 1 + 8*2},
	} {
		if got, err := Scan([]byte(text)); got != want || err != nil {
			t.Errorf("%s: got %+v, %v; want %+v", text, got, err, want)
		}
	}
	if _, err := Scan(strings.Repeat("[", MaxDepth)); err != nil {
		t.Error(err)
	}
	if _, err := Scan(strings.Repeat(`{"a":[`, MaxDepth/2) + "["); !errors.As(err, new(*Rejection)) {
		t.Errorf("one level too many: %v", err)
	}
}

func members(n int) string { return strings.Repeat(`"":0,`, n) }

func TestTheSizeLimitHoldsWithAndWithoutALength(t *testing.T) {
	const limit = 10_000
	gate := NewGate(Limits{Size: limit})
	for _, chunked := range []bool{false, true} {
		for _, size := range []int{0, 1, limit, limit + 1, 3 * limit} {
			source := strings.NewReader(strings.Repeat("x", size))
			r := httptest.NewRequest(http.MethodPost, "/", iotest.DataErrReader(source))
			if !chunked {
				r.ContentLength = int64(size)
			}
			body, err := gate.Enter().ReadBody(r)
			rejected := err != nil && StatusOf(err) == http.StatusRequestEntityTooLarge
			if rejected != (size > limit) || (!rejected && len(body) != size) || source.Len() > 0 {
				t.Errorf("%d bytes, chunked %v: got %d, %v, and left %d", size, chunked, len(body), err, source.Len())
			}
		}
	}
	if _, err := gate.Enter().Read(strings.NewReader("x"), 2); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("an incomplete request: %v", err)
	}
}

func TestMemoryIsLimitedInProportionToTheSize(t *testing.T) {
	ticket := NewGate(Limits{Size: 1000, Memory: 500}).Enter()
	for size, allowed := range map[int]int64{1: 500, 100: 100 * Ratio} {
		if _, err := ticket.Read(strings.NewReader(strings.Repeat("x", size)), -1); err != nil {
			t.Fatal(err)
		}
		if ticket.Admit(t.Context(), allowed) != nil || ticket.Admit(t.Context(), allowed+1) == nil {
			t.Errorf("the limit for %d bytes is not %d", size, allowed)
		}
	}
}

func TestLargeRequestsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := NewGate(Limits{Memory: 2 * decodedBudget})
		first := gate.Enter()
		if err := first.Admit(t.Context(), 2*decodedBudget); err != nil {
			t.Fatalf("a request that exceeds the budget must run alone: %v", err)
		}
		if err := gate.Enter().Admit(t.Context(), exempt); err != nil {
			t.Errorf("a small request: %v", err)
		}
		if err := gate.Enter().Admit(t.Context(), exempt+1); StatusOf(err) != http.StatusServiceUnavailable {
			t.Errorf("a large request: %v", err)
		}
		admitted := make(chan error)
		go func() { admitted <- gate.Enter().Admit(t.Context(), decodedBudget) }()
		synctest.Wait()
		first.Release()
		if err := <-admitted; err != nil {
			t.Errorf("after the first request has ended: %v", err)
		}
	})
}

func TestOnlyBytesThatHaveArrivedUseTheBudget(t *testing.T) {
	const size = 4 * exempt
	gate := NewGate(Limits{Size: receivedBudget})
	read := func(ticket *Ticket) error {
		_, err := ticket.Read(strings.NewReader(strings.Repeat("x", size)), size)
		return err
	}
	gate.Enter().Read(strings.NewReader("x"), receivedBudget) // never released, as if the client had stalled
	if !gate.received.TryAcquire(receivedBudget - size) {
		t.Fatal("an announced length has used the budget")
	}
	first := gate.Enter()
	if err := read(first); err != nil {
		t.Fatal(err)
	}
	if err := read(gate.Enter()); StatusOf(err) != http.StatusServiceUnavailable {
		t.Errorf("beyond the budget: %v", err)
	}
	first.Release()
	if err := read(gate.Enter()); err != nil {
		t.Errorf("after the first request has ended: %v", err)
	}
}

func TestSizeLimitMayExceedTheBudget(t *testing.T) {
	const size = 2 * receivedBudget
	gate := NewGate(Limits{Size: size})
	if !gate.Enter().receive(size) {
		t.Error("a request within the limit is rejected")
	}
	if gate.Enter().receive(exempt + 1) {
		t.Error("it does not run alone")
	}
}
