package wire

import (
	"bytes"
	"io"
	"net"
	"os"
	"testing"

	"ottla.dev/ottla/internal/test/wait"
)

const maxPipes = 2

// largeResponses starts a server whose responses contain more file data than a pipe and the socket
// buffers hold. A request's correlation ID is the file offset. check reads and verifies one
// response.
func largeResponses(t *testing.T) (s *Server, stop func(), check func(net.Conn)) {
	noise, file := noiseFile(t)
	all := bytes.Repeat(noise, 32)
	if err := os.WriteFile(file.Name(), all, 0o600); err != nil {
		t.Fatal(err)
	}
	s, stop = start(t, Config{Pipes: maxPipes, Handler: handlerFunc(func(r *Request) {
		_ = r.Conn().nc.(*net.TCPConn).SetWriteBuffer(200 << 10)
		r.Reply(nil, FilePart{File: file, Off: int64(r.CorrelationID), N: int64(len(all[r.CorrelationID:]))})
	})})
	t.Cleanup(stop)
	var probe pipes
	defer probe.sweep(true)
	a := probe.get(maxPipes)
	b := probe.get(maxPipes)
	probe.put(a)
	probe.put(b)
	if b == nil {
		t.Skip("this system gives no large pipes")
	}
	return s, stop, func(c net.Conn) {
		t.Helper()
		if at, got := response(t, c); got != string(all[at:]) {
			t.Fatalf("the answer from %d has other bytes than the file", at)
		}
	}
}

func requestFrom(t *testing.T, s *Server, at int32) net.Conn {
	c := dial(t, s)
	send(t, c, frame(1, 0, at, ""))
	return c
}

func (ps *pipes) counts() (lent, free int) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.inUse, len(ps.free)
}

func waitForInUse(t *testing.T, s *Server, want int) {
	t.Helper()
	wait.Until(t, "the pipes in use", func() bool {
		lent, _ := s.pipes.counts()
		return lent == want
	})
}

func TestSlowPeersWithAllPipesDoNotBlockOthers(t *testing.T) {
	s, stop, check := largeResponses(t)
	var slow []net.Conn
	for i := range int32(maxPipes + 2) {
		slow = append(slow, requestFrom(t, s, i))
	}
	waitForInUse(t, s, maxPipes)
	check(requestFrom(t, s, 4097))
	waitForInUse(t, s, maxPipes)
	for _, c := range slow {
		check(c)
	}
	stop()
	if lent, free := s.pipes.counts(); lent+free > 0 {
		t.Fatalf("%d pipes outlive their server", lent+free)
	}
}

func TestPipeDataDoesNotLeakBetweenPeers(t *testing.T) {
	s, _, check := largeResponses(t)
	c := requestFrom(t, s, 1)
	if _, err := io.CopyN(io.Discard, c, 100); err != nil {
		t.Fatal(err)
	}
	c.Close()
	waitForInUse(t, s, 0)
	check(requestFrom(t, s, 2))
}
