package node

import (
	"net"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
)

func TestOnlyAChangedSocketBufferSizeIsApplied(t *testing.T) {
	size := func(value string) (bytes int) {
		props := config.Default()
		props["socket.receive.buffer.bytes"] = value
		s, _, err := config.Load(props)
		if err != nil {
			t.Fatal(err)
		}
		socket, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		(&Node{cfg: Config{Settings: s}}).sizeListener(socket)
		raw, _ := socket.(*net.TCPListener).SyscallConn()
		_ = raw.Control(func(fd uintptr) {
			bytes, _ = syscall.GetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF)
		})
		return bytes
	}
	automatic := size("-1")
	sample := size("102400")
	set := size("20000")
	if sample != automatic || set != 20000 && set != 40000 {
		t.Errorf("sizes: %d by default, %d with Kafka's default, %d with 20000", automatic, sample, set)
	}
}
