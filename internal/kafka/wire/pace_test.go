package wire

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowFile takes a time for each read.
type slowFile struct {
	data []byte
	wait time.Duration
}

func (f slowFile) ReadAt(p []byte, off int64) (int, error) {
	time.Sleep(f.wait)
	return bytes.NewReader(f.data).ReadAt(p, off)
}

func TestAPacedPartLeavesTheDiskToWriters(t *testing.T) {
	const (
		pieces = 3
		reads  = pieces * sendChunk / copyChunk
		skip   = 7
	)
	data := make([]byte, skip+pieces*sendChunk)
	for i := range data {
		data[i] = byte(i % 251)
	}
	for name, tc := range map[string]struct {
		paced        bool
		wait, pauses time.Duration
	}{
		"from the disk":   {paced: true, wait: time.Millisecond, pauses: reads * time.Millisecond},
		"from the cache":  {paced: true, wait: slowRead},
		"from a stall":    {paced: true, wait: longestPause / 2, pauses: pieces * longestPause},
		"without writers": {wait: time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			var released atomic.Pointer[time.Time]
			bubble(t, Config{Handler: handlerFunc(func(r *Request) {
				r.Reply(nil, FilePart{
					Src:     slowFile{data: data, wait: tc.wait},
					Off:     skip,
					N:       pieces * sendChunk,
					Paced:   tc.paced,
					Release: func() { released.Store(new(time.Now())) },
				})
			})}, func(t *testing.T, _ *Server, dial func() net.Conn) {
				c := dial()
				began := time.Now()
				send(t, c, frame(1, 0, 1, ""))
				if got, err := readResponse(c); err != nil || !bytes.HasSuffix(got, data[skip:]) {
					t.Fatalf("got %d other bytes, %v", len(got), err)
				}
				time.Sleep(longestPause)
				synctest.Wait()
				if pauses := released.Load().Sub(began) - reads*tc.wait; pauses != tc.pauses {
					t.Errorf("paused for %v, want %v", pauses, tc.pauses)
				}
			})
		})
	}
}
