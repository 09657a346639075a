package loopback

import (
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
