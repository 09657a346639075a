package quorum

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"

	"ottla.dev/ottla/internal/sys/vfs"
)

func TestEntriesThatAreTrimmedDuringAReadAreCompacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped, _ := stoppedVoter(t, false)
		disk := vfs.Inject(stopped)
		cfg := testConfig(disk, 1, 1)
		cfg.Controller = testController(1)
		q, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer q.Close()
		l := q.rlog
		l.cache = nil
		// The read fails after the trim, as it would on a deleted segment.
		disk.Add(vfs.Rule{Kind: vfs.OpRead, Times: 1, Delay: time.Second, Err: syscall.ENOENT})
		read := make(chan error)
		go func() {
			_, err := l.Entries(2, 4, 1<<20)
			read <- err
		}()
		synctest.Wait()
		if err := l.trimTo(position{5, l.terms[0].term}); err != nil {
			t.Error(err)
		}
		if err := <-read; !errors.Is(err, raft.ErrCompacted) || l.err != nil {
			t.Errorf("got %v, and the stored error is %v", err, l.err)
		}
	})
}
