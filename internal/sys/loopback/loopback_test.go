package loopback

import (
	"errors"
	"net"
	"testing"
)

func TestAddressesAreFreeAndUnique(t *testing.T) {
	var a Addrs
	seen := map[string]bool{}
	for range 50 {
		addr, err := a.Free()
		if err != nil {
			t.Fatal(err)
		}
		if seen[addr] {
			t.Fatalf("%s is given twice", addr)
		}
		seen[addr] = true
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
	}
}

// A test stops its node and starts it again on the same port. A test of another package, which has its own Addrs,
// must not get the port in between, although nothing listens on it.
func TestTwoAllocatorsNeverShareAnAddress(t *testing.T) {
	var allocators [2]Addrs
	owners := map[string]int{}
	for i := range 400 {
		addr, err := allocators[i%2].Free()
		if err != nil {
			t.Fatal(err)
		}
		if owner, given := owners[addr]; given {
			t.Fatalf("allocator %d has returned %s, which allocator %d had returned", i%2, addr, owner)
		}
		owners[addr] = i % 2
	}
}

func TestALongRunGivesItsOldestBlocksBack(t *testing.T) {
	var a Addrs
	var oldest net.PacketConn
	for range (maxClaims + 1) * blockSize {
		if _, err := a.Free(); err != nil {
			t.Fatal(err)
		}
		if oldest == nil {
			oldest = a.claims[0]
		}
	}
	if err := oldest.Close(); !errors.Is(err, net.ErrClosed) || len(a.claims) != maxClaims {
		t.Errorf("%d blocks are claimed, and closing the oldest claim returned %v", len(a.claims), err)
	}
}
