package keystore

import "testing"

// Nothing is dialled or looked up.
func TestWhichServersMayBePublic(t *testing.T) {
	for server, want := range map[string]bool{
		"localhost:5432": false, "127.0.0.1": false, "[::1]:1": false, "10.1.2.3": false, "172.31.0.1:1": false,
		"192.168.0.1": false, "100.64.0.1": false, "fd00::1": false, "fe80::1%eth0": false, "::ffff:10.0.0.1": false,
		"0.0.0.0": false, "172.32.0.1": true, "203.0.113.1:5432": true, "[2001:db8::1]": true,
		"::ffff:203.0.113.1": true, "db": true,
	} {
		if MayBePublic(server) != want {
			t.Errorf("%s: got %t", server, !want)
		}
	}
}
