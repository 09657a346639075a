package copier_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// allocated counts the bytes that franz-go reads, for which it allocates buffers.
type allocated struct{ atomic.Int64 }

func (a *allocated) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, size int, _, _ time.Duration, _ error) {
	a.Add(int64(size))
}

func TestBacklogIsReadIntoTheLanesBuffer(t *testing.T) {
	test := func(r *rig) {
		var read allocated
		r.options = append(r.options, kgo.WithHooks(&read))
		const size = 300_000
		for i := range model.Offset(12) { // for several responses
			r.src.write(records(i, fmt.Sprint(i, strings.Repeat("x", size/2))))
		}
		r.start()
		r.awaitCopy()
		r.wantEqual()
		if read.Load() > size {
			r.t.Errorf("franz-go has read %d bytes", read.Load())
		}
	}
	t.Run("current", func(t *testing.T) { withRig(t, nil, test) })
	t.Run("without tagged fields", func(t *testing.T) { withOldSource(t, true, test) })
}

func TestFetchesOfALaneShareOneBuffer(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.src.write(large(0), large(1), large(2), large(3))
		r.dst.leader()
		r.create()
		def, _ := mirror.Find(r.dst.Running().Image(), standby)
		fetchOnce := r.copiers[1].BacklogFetcher(r.t, def)
		addressOfBuffer := func() *byte {
			buffer := fetchOnce(r.dst.Context())
			if cap(buffer) < largeBytes {
				r.t.Fatalf("the lane has kept a buffer of %d bytes", cap(buffer))
			}
			return &buffer[:1][0]
		}
		earlier := addressOfBuffer()
		if addressOfBuffer() != earlier {
			r.t.Error("the second response is in another buffer")
		}
	})
}
