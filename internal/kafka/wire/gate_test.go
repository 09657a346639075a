package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/test/memnet"
)

// bubble runs f in a synctest bubble with an in-memory server and a dial function.
func bubble(t *testing.T, cfg Config, f func(t *testing.T, s *Server, dial func() net.Conn)) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		l, err := network.Listen("server:9092")
		if err != nil {
			t.Fatal(err)
		}
		cfg.Listener = l
		s, stop := start(t, cfg)
		defer stop()
		f(t, s, func() net.Conn {
			c, err := network.Dial(context.Background(), "client", "server:9092")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Close() })
			return c
		})
	})
}

// recorder is a handler that records started requests without completing them.
type recorder struct {
	mu      sync.Mutex
	started []int32
	kept    map[int32]*Request
}

func (l *recorder) Serve(r *Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.started = append(l.started, r.CorrelationID)
	if l.kept == nil {
		l.kept = make(map[int32]*Request)
	}
	l.kept[r.CorrelationID] = r
}

func (l *recorder) take(id int32) *Request {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.kept[id]
	delete(l.kept, id)
	return r
}

func (l *recorder) want(t *testing.T, ids ...int32) {
	t.Helper()
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.started, ids) {
		t.Fatalf("started %v, expected %v", l.started, ids)
	}
}

func send(t *testing.T, c net.Conn, frames ...[]byte) {
	t.Helper()
	if _, err := c.Write(slices.Concat(frames...)); err != nil {
		t.Fatal(err)
	}
}

func wantResponse(t *testing.T, c net.Conn, id int32) {
	t.Helper()
	if got, _ := response(t, c); got != id {
		t.Fatalf("answer to %d, expected %d", got, id)
	}
}

func TestReaderStopsAtMaxParked(t *testing.T) {
	l := new(recorder)
	bubble(t, Config{Handler: l, MaxParked: 2}, func(t *testing.T, s *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(0, 0, 1, ""), frame(0, 0, 2, ""), frame(0, 0, 3, ""), frame(0, 0, 4, ""))
		l.want(t, 1, 2)
		l.take(2).Reply(nil) // its response waits for that of request 1
		l.want(t, 1, 2)
		l.take(1).Reply(nil)
		l.want(t, 1, 2, 3, 4)
		wantResponse(t, c, 1)
		wantResponse(t, c, 2)
		l.take(3).NoReply()
		l.take(4).Reply(nil)
		wantResponse(t, c, 4)
	})
}

func TestReaderStopsWhenParkedResponsesAreLarge(t *testing.T) {
	l := new(recorder)
	bubble(t, Config{Handler: l}, func(t *testing.T, s *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(0, 0, 1, ""), frame(0, 0, 2, ""))
		l.want(t, 1, 2)
		l.take(2).Reply(make([]byte, maxParkedBytes))
		send(t, c, frame(0, 0, 3, ""))
		synctest.Wait()
		// The connection's reader had already checked the limits before the response was ready, so
		// it stops only after starting the next request.
		send(t, c, frame(0, 0, 4, ""))
		l.want(t, 1, 2, 3)
		l.take(1).Reply(nil)
		wantResponse(t, c, 1)
		wantResponse(t, c, 2)
		l.want(t, 1, 2, 3, 4)
		l.take(3).NoReply()
		l.take(4).NoReply()
	})
}

func TestBarrierHoldsTheNextRequest(t *testing.T) {
	l := new(recorder)
	bubble(t, Config{Handler: handlerFunc(func(r *Request) {
		if r.CorrelationID == 2 {
			r.Barrier()
		}
		l.Serve(r)
	})}, func(t *testing.T, s *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(0, 0, 1, ""), frame(0, 0, 2, ""), frame(0, 0, 3, ""))
		l.want(t, 1, 2)
		l.take(1).Reply(nil)
		l.want(t, 1, 2)
		l.take(2).Reply(nil)
		l.want(t, 1, 2, 3)
		l.take(3).NoReply()
	})
}

func TestOnPauseRunsOnceBeforeTheReaderWaits(t *testing.T) {
	var mu sync.Mutex
	var paused []int32 // the last request before each pause
	l := new(recorder)
	bubble(t, Config{Handler: handlerFunc(func(r *Request) {
		id := r.CorrelationID
		r.OnPause(func() {
			mu.Lock()
			defer mu.Unlock()
			paused = append(paused, id)
		})
		if id == 2 {
			r.Barrier()
		}
		l.Serve(r)
	})}, func(t *testing.T, _ *Server, dial func() net.Conn) {
		want := func(ids ...int32) {
			t.Helper()
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if !slices.Equal(paused, ids) {
				t.Errorf("paused after the requests %v, want %v", paused, ids)
			}
		}
		send(t, dial(), frame(0, 0, 1, ""), frame(0, 0, 2, ""), frame(0, 0, 3, ""))
		want(2) // at the barrier
		l.take(1).NoReply()
		l.take(2).NoReply()
		want(2, 3) // before the next read
		l.take(3).NoReply()
	})
}

// Muting a throttled connection also applies to a reader that is already waiting for a frame. A
// frame that arrives while the connection is muted reserves no memory.
func TestMuteOfALateResponseDelaysTheNextRequest(t *testing.T) {
	var l recorder
	budget := NewBudget(1 << 20)
	bubble(t, Config{Handler: &l, Budget: budget}, func(t *testing.T, _ *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(0, 0, 1, ""))
		synctest.Wait()
		r := l.take(1)
		r.Mute(3 * time.Second)
		r.Reply(nil)
		wantResponse(t, c, 1)
		send(t, c, frame(0, 0, 2, ""))
		time.Sleep(2999 * time.Millisecond)
		l.want(t, 1)
		if used, _ := budget.Used(); used != 0 {
			t.Errorf("a muted connection holds %d bytes", used)
		}
		time.Sleep(time.Millisecond)
		l.want(t, 1, 2)
		l.take(2).Reply(nil)
		wantResponse(t, c, 2)
	})
}

func TestMuteRespondsAtOnceAndDelaysTheNextRequest(t *testing.T) {
	l := new(recorder)
	bubble(t, Config{Handler: handlerFunc(func(r *Request) {
		l.Serve(r)
		r.Mute(time.Duration(r.CorrelationID) * time.Second)
		l.take(r.CorrelationID).Reply(nil)
	})}, func(t *testing.T, s *Server, dial func() net.Conn) {
		begin := time.Now()
		c := dial()
		send(t, c, frame(0, 0, 3, ""), frame(0, 0, 0, ""))
		wantResponse(t, c, 3)
		if d := time.Since(begin); d != 0 {
			t.Fatalf("the answer came after %v", d)
		}
		l.want(t, 3)
		wantResponse(t, c, 0)
		if d := time.Since(begin); d != 3*time.Second {
			t.Fatalf("the next request was started after %v", d)
		}
		send(t, c, frame(0, 0, 1, ""), frame(0, 0, 5, ""))
		c.Close() // a muted connection must shut down too
	})
}

func TestCloseComesAfterEarlierResponsesAndBeforeLaterRequests(t *testing.T) {
	l := new(recorder)
	var why error
	nonsense := errors.New("nonsense")
	bubble(t, Config{
		Handler: handlerFunc(func(r *Request) {
			if r.CorrelationID == 2 {
				r.Close(nonsense)
				return
			}
			l.Serve(r)
		}),
		Closed: func(_ *Conn, err error) { why = err },
	}, func(t *testing.T, s *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(0, 0, 1, ""), frame(0, 0, 2, ""), frame(0, 0, 3, ""))
		l.want(t, 1)
		l.take(1).Reply(nil)
		wantResponse(t, c, 1)
		wantClosed(t, c)
		l.want(t, 1)
		if why != nonsense {
			t.Fatalf("closed because of %v", why)
		}
	})
}

func TestCloseAfterSendsTheLastResponse(t *testing.T) {
	bubble(t, Config{Handler: handlerFunc(func(r *Request) {
		r.CloseAfter(errors.New("wrong password"))
		go func() {
			time.Sleep(100 * time.Millisecond)
			echo(r)
		}()
	})}, func(t *testing.T, s *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(0, 0, 1, ""), frame(0, 0, 2, ""))
		wantResponse(t, c, 1)
		wantClosed(t, c)
	})
}

func TestBareFrames(t *testing.T) {
	bubble(t, Config{Handler: handlerFunc(func(r *Request) {
		r.Barrier()
		r.Conn().SetBare(r.Key == 17)
		echo(r)
	})}, func(t *testing.T, s *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(17, 0, 1, "PLAIN"), []byte("\x00\x00\x00\x05token"), frame(0, 0, 2, ""))
		wantResponse(t, c, 1)
		if p, err := readResponse(c); err != nil || string(p) != "token" {
			t.Fatalf("got %q, %v", p, err)
		}
		wantResponse(t, c, 2)
	})
}

func TestClosedConnectionsNotifyHandlers(t *testing.T) {
	l := new(recorder)
	bubble(t, Config{Handler: l}, func(t *testing.T, s *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(1, 0, 1, ""), frame(1, 0, 2, ""), frame(1, 0, 3, ""))
		l.want(t, 1, 2, 3)
		released := 0
		l.take(2).Reply(nil, FilePart{N: 10, Src: strings.NewReader("0123456789"), Release: func() { released++ }})
		r := l.take(1)
		c.Close()
		<-r.Conn().Done()
		synctest.Wait()
		if released != 1 {
			t.Fatalf("an answer nobody will read was released %d times", released)
		}
		r.Conn().Software()
		if string(r.Body) != "" {
			t.Fatal("the request is no longer the handler's")
		}
		r.Reply(nil)
		l.take(3).Reply(nil, FilePart{N: 1, Src: strings.NewReader("0"), Release: func() { released++ }})
		if released != 2 {
			t.Fatalf("an answer to a closed connection was not released")
		}
	})
}

func TestAFileShorterThanPromisedClosesTheConnection(t *testing.T) {
	_, file := noiseFile(t)
	for _, n := range []int64{100, smallFile, 1 << 20} {
		s := serve(t, Config{Pipes: 1, Handler: handlerFunc(func(r *Request) {
			r.Reply(nil, FilePart{File: file, Off: 512<<10 - 50, N: n})
		})})
		c := dial(t, s)
		if _, err := c.Write(frame(1, 0, 1, "")); err != nil {
			t.Fatal(err)
		}
		wantClosed(t, c)
	}
}

// Responses are still sent after a half-close, as in Kafka, which does not read further until it
// has responded.
func TestResponsesAreSentAfterHalfClose(t *testing.T) {
	for name, after := range map[string][]byte{
		"nothing": nil, "half a frame": frame(1, 0, 4, "x")[:9], "nonsense": []byte("GET / HTTP/1.1\r\n\r\n"),
	} {
		t.Run(name, func(t *testing.T) {
			l := new(recorder)
			bubble(t, Config{Handler: l}, func(t *testing.T, _ *Server, dial func() net.Conn) {
				c := dial()
				send(t, c, frame(1, 0, 1, ""), frame(1, 0, 2, ""), frame(1, 0, 3, ""), after)
				if err := c.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
					t.Fatal(err)
				}
				l.want(t, 1, 2, 3)
				for _, id := range []int32{2, 3, 1} {
					echo(l.take(id))
				}
				for id := range int32(3) {
					wantResponse(t, c, id+1)
				}
				wantClosed(t, c)
			})
		})
	}
}

// A large response to a half-closed peer may take longer than halfCloseWait to send.
func TestLargeResponseReachesHalfClosedPeer(t *testing.T) {
	const size = 1 << 20
	l := new(recorder)
	bubble(t, Config{Handler: l}, func(t *testing.T, _ *Server, dial func() net.Conn) {
		c := dial()
		send(t, c, frame(0, 0, 1, ""))
		if err := c.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		l.want(t, 1)
		l.take(1).Reply(make([]byte, size))
		got := 0
		for b := make([]byte, size/8); ; time.Sleep(time.Second) {
			n, err := io.ReadFull(c, b)
			got += n
			if err != nil {
				break
			}
		}
		if got < size {
			t.Errorf("%d bytes of an answer of more than %d", got, size)
		}
	})
}
