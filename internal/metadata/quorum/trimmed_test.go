package quorum

import (
	"fmt"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/storage/check"
	"ottla.dev/ottla/internal/storage/format"
)

func TestEpochsTrimmedByASnapshotAreNoFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, _ := stoppedVoter(t, true)
		const checkpoint = metaDir + "/leader-epoch-checkpoint"
		epochs, err := format.InspectEpochs(disk, checkpoint)
		if err != nil || len(epochs) != 1 || epochs[0].Start == 0 {
			t.Fatalf("the checkpoint is not trimmed: %v, %v", epochs, err)
		}
		e := epochs[0]
		for what, c := range map[string]struct {
			entry   format.EpochStart
			healthy bool
		}{
			"as written":              {e, true},
			"a wrong epoch":           {format.EpochStart{Epoch: e.Epoch + 1, Start: e.Start}, false},
			"not at a snapshot's end": {format.EpochStart{Epoch: e.Epoch, Start: e.Start + 1}, false},
		} {
			fs := disk.CrashClone(nil)
			alter(t, fs, checkpoint, func([]byte) []byte {
				return fmt.Appendf(nil, "0\n1\n%d %d\n", c.entry.Epoch, c.entry.Start)
			})
			k, err := check.New(check.Options{FS: fs, Path: metaDir})
			if err != nil {
				t.Fatal(err)
			}
			r, err := k.Run(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, l := range r.Logs {
				IgnoreTrimmedEpochs(fs, l)
			}
			if healthy := r.Severity() == check.Note; healthy != c.healthy {
				t.Errorf("%s: graded %v: %+v", what, r.Severity(), r.Logs[0])
			}
			if err := k.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}
