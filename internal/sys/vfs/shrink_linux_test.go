package vfs

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A socket refers to the cached pages of a file until its peer has read them, long after sendfile returns.
func TestShrinkingLeavesQueuedPagesIntact(t *testing.T) {
	const queued = 16 << 10
	name := filepath.Join(t.TempDir(), "f")
	f := open(t, OS(), name, os.O_RDWR|os.O_CREATE)
	step := ShrinkStep(f)
	if step == 0 {
		t.Skip("needs ext4")
	}
	content := bytes.Repeat([]byte{'x'}, int(2*step)) // one large write gets large folios
	_, err := f.WriteAt(content, 0)
	must(t, err)

	sockets, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(sockets[0])
	peer := os.NewFile(uintptr(sockets[1]), "peer")
	defer peer.Close()
	from := step - queued/2
	if n, err := unix.Sendfile(sockets[0], int(f.OSFile().Fd()), &from, queued); n != queued {
		t.Fatalf("sent %d of %d bytes: %v", n, queued, err)
	}

	must(t, os.Remove(name))
	must(t, f.Truncate(step))
	got := make([]byte, queued)
	_, err = io.ReadFull(peer, got)
	must(t, err)
	if !bytes.Equal(got, content[:queued]) {
		t.Errorf("%d of the queued bytes became zeros", bytes.Count(got, []byte{0}))
	}
}
