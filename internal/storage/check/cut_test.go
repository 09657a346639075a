package check

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// storedBatches returns the batches in the segments of the test's log, valid or not.
func storedBatches(t *testing.T, fsys vfs.FS) (all []batch.Batch) {
	t.Helper()
	files, err := filesIn(fsys, partDir())
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range files {
		for rest := []byte(content); strings.HasSuffix(name, format.LogSuffix) && len(rest) > 0; {
			size := batch.LengthEnd + int(binary.BigEndian.Uint32(rest[batch.LengthEnd-4:]))
			all = append(all, rest[:size])
			rest = rest[size:]
		}
	}
	return all
}

// An operator decides on --cut by the loss that the check predicts, so the prediction must be what
// the repair then discards. Recovery may refill, recreate or rename the segments that were cut.
func TestACutDiscardsWhatTheCheckPredicts(t *testing.T) {
	for _, logStart := range []int{0, 12, 17} { // the second segment has the offsets 9 to 17
		for _, corrupt := range []int{0, 1} { // the index of the corrupt batch in that segment
			for _, checkpoints := range []bool{true, false} {
				t.Run(
					fmt.Sprintf("start=%d,batch=%d,checkpoints=%t", logStart, corrupt, checkpoints),
					func(t *testing.T) {
						mem := sampleLogDir(t)
						writeFile(t, mem, filepath.Join(testRoot, format.StartName),
							fmt.Appendf(nil, "0\n1\norders 3 %d\n", logStart))
						alter(t, mem, damageAt(t, mem, ".log"), func(b []byte) []byte {
							first := batch.LengthEnd + int(binary.BigEndian.Uint32(b[batch.LengthEnd-4:]))
							b[corrupt*first+batch.HeaderSize+5] ^= 0x40
							return b
						})
						if !checkpoints { // recovery then does not know where the log ended
							for _, name := range []string{
								format.RecoveryName, format.HighWatermarkName, format.DurableName,
							} {
								if err := vfs.RemoveIfExists(mem, filepath.Join(testRoot, name)); err != nil {
									t.Fatal(err)
								}
							}
						}
						checkCut(t, mem)
					},
				)
			}
		}
	}
}

func checkCut(t *testing.T, mem *vfs.Mem) {
	before := storedBatches(t, mem)
	k, err := New(Options{FS: mem, Path: testRoot})
	if err != nil {
		t.Fatal(err)
	}
	r, err := k.Run(t.Context())
	if err != nil || r.Logs[0].Cut == nil {
		t.Fatalf("the check offers no cut (%v):\n%s", err, formatResult(r))
	}
	var predicted, discarded struct{ bytes, records int64 }
	var text string
	for _, x := range r.Logs[0].Cut.Changes {
		predicted.bytes = predicted.bytes + x.Bytes
		predicted.records = predicted.records + x.Records
		if strings.HasSuffix(x.File, format.LogSuffix) {
			text += fmt.Sprintf("\n%s %s", filepath.Base(x.File), x.What)
		}
	}
	if err := errors.Join(k.Repair(t.Context(), r, true), k.Close()); err != nil {
		t.Fatal(err)
	}
	after := storedBatches(t, mem)
	for _, b := range before {
		if !slices.ContainsFunc(after, func(kept batch.Batch) bool { return bytes.Equal(kept, b) }) {
			discarded.bytes += int64(len(b))
			if b.CRC() == b.ComputeCRC() {
				discarded.records += int64(b.Count())
			}
		}
	}
	if predicted != discarded || discarded.bytes == 0 {
		t.Errorf("the check predicted a loss of %+v, and the repair discarded %+v:%s", predicted, discarded, text)
	}
}
