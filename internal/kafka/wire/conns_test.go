package wire

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
)

func TestConnsKeepsOneConnectionUntilItIsDroppedOrBroken(t *testing.T) {
	var dials atomic.Int32
	var ends []net.Conn
	c := NewConns(func(context.Context, string, string) (net.Conn, error) {
		dials.Add(1)
		near, far := net.Pipe()
		ends = append(ends, far)
		return near, nil
	}, ClientConfig{})
	defer c.Close()
	get := func(addr string) *Client {
		t.Helper()
		cl, err := c.Get(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		return cl
	}
	a := get("a:1")
	b := get("b:1")
	if get("a:1") != a || get("b:1") != b || a == b || dials.Load() != 2 {
		t.Fatalf("%d dials for two addresses", dials.Load())
	}
	c.Drop("a:1", a)
	if again := get("a:1"); again == a {
		t.Fatal("a dropped connection is given again")
	}
	ends[1].Close()
	<-b.Done()
	if again := get("b:1"); again == b || dials.Load() != 4 {
		t.Fatalf("a broken connection is given again, %d dials", dials.Load())
	}
	c.Close()
	if _, err := c.Get(t.Context(), "a:1"); !errors.Is(err, ErrClosed) {
		t.Fatalf("after Close: %v, want ErrClosed", err)
	}
}
