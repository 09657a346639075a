package socket

import (
	"errors"
	"net"
	"runtime"
	"strconv"
	"syscall"
	"testing"
)

func TestABoundSocketRefusesConnectionsUntilItListens(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("other kernels may drop the connection attempt instead of refusing it")
	}
	for _, host := range []string{"127.0.0.1", "localhost", "0.0.0.0", ""} {
		t.Run(host, func(t *testing.T) {
			socket, listen, err := Bind(net.JoinHostPort(host, "0"))
			if err != nil {
				t.Fatal(err)
			}
			defer socket.Close()
			port := strconv.Itoa(socket.Addr().(*net.TCPAddr).Port)
			addr := net.JoinHostPort(host, port)
			target := net.JoinHostPort("127.0.0.1", port)
			expectInUse := func(when string) {
				if _, _, err := Bind(addr); !errors.Is(err, syscall.EADDRINUSE) {
					t.Errorf("binding again %s: %v, want the port to be in use", when, err)
				}
			}
			expectInUse("before listen")
			if _, err := net.Dial("tcp", target); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Fatalf("connecting before listen: %v, want a refused connection", err)
			}
			if err := listen(); err != nil {
				t.Fatal(err)
			}
			expectInUse("after listen")
			client, err := net.Dial("tcp", target)
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			accepted, err := socket.Accept()
			if err != nil {
				t.Fatal(err)
			}
			// The side that closes first lingers on the port, as after the death of a process.
			accepted.Close()
			socket.Close()
			next, listen, err := Bind(addr)
			if err != nil {
				t.Fatalf("binding while a connection lingers: %v", err)
			}
			defer next.Close()
			if err := listen(); err != nil {
				t.Fatalf("listening while a connection lingers: %v", err)
			}
		})
	}
}
