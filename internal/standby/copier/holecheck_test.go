package copier_test

import (
	"context"
	"encoding/binary"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/wait"
)

// A filteredConn fails instead of sending a request that a function rejects.
type filteredConn struct {
	net.Conn
	allows func(kmsg.Request) bool
}

func (c filteredConn) Write(p []byte) (int, error) {
	const (
		keyAt      = 4
		versionAt  = 6
		clientIDAt = 12
	)
	req := kmsg.RequestForKey(int16(binary.BigEndian.Uint16(p[keyAt:])))
	req.SetVersion(int16(binary.BigEndian.Uint16(p[versionAt:])))
	body := p[clientIDAt+2+binary.BigEndian.Uint16(p[clientIDAt:]):]
	if req.IsFlexible() {
		body = body[1:] // the header has no tagged fields
	}
	if err := req.ReadFrom(body); err != nil {
		return 0, err
	}
	if !c.allows(req) {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}

// filterRequests applies a function to what later copiers send to the present leader of the source.
func (r *rig) filterRequests(allows func(kmsg.Request) bool) {
	leader := r.src
	r.options = append(r.options, kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		to := r.address.Load()
		conn, err := to.Net.Dialer(copierHost)(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		isAllowed := func(req kmsg.Request) bool { return to != leader || allows(req) }
		return filteredConn{countedConn{conn, &r.received}, isAllowed}, nil
	}))
}

// copiesFrom reports whether a request is a fetcher's fetch at an offset or beyond. A hole check reads there with read_committed.
func copiesFrom(req kmsg.Request, offset int64) bool {
	const readUncommitted = 0
	f, isFetch := req.(*kmsg.FetchRequest)
	if !isFetch || len(f.Topics) == 0 || f.IsolationLevel != readUncommitted {
		return false
	}
	return f.Topics[0].Partitions[0].FetchOffset >= offset
}

func TestProofWaitsUntilANewLeaderKnowsItsHighWatermark(t *testing.T) {
	withRig(t, keepsTombstones(), func(r *rig) {
		r.dst.write(records(1, "other"))
		r.elect(records(0, "k"), records(1, "other"))
		var isSettled atomic.Bool
		r.filterRequests(func(req kmsg.Request) bool {
			return req.Key() != kmsg.ListOffsets.Int16() || isSettled.Load()
		})
		r.start()
		bubble.Elapse(time.Minute)
		if report := r.report(); report.Validated || r.dst.stored().Stop != nil {
			r.t.Fatalf("the proof has ended: %+v", report)
		}
		r.src.write(records(2, "k")) // which the high watermark had hidden
		isSettled.Store(true)
		r.awaitCopy()
	})
}

func TestCopyStopsIfTheSourceLosesWhatAProofHasReliedOn(t *testing.T) {
	withRig(t, compacted(), func(r *rig) {
		other := records(0, "other")
		r.dst.write(around(batches{other})...)
		log := around(batches{other, records(2, "k")})
		r.src.write(log...)
		bubble.Elapse(time.Minute) // so the first copy needs a hole check

		var hasStarted atomic.Bool
		var limit atomic.Int64
		limit.Store(100)
		written := make(chan struct{})
		r.filterRequests(func(req kmsg.Request) bool {
			if req.Key() == kmsg.ListOffsets.Int16() {
				limit.Store(7)
				hasStarted.Store(true)
				<-written
			}
			return !copiesFrom(req, limit.Load())
		})
		r.start()
		wait.Until(r.t, "the start of the proof", hasStarted.Load)
		bubble.Elapse(time.Second) // for the fetcher's last fetch
		more := batches{large(7), large(8), large(9)}
		r.src.write(append(more, records(20, "k"))...)
		close(written)
		bubble.Elapse(time.Second)
		limit.Store(9)
		wait.Until(r.t, "the end of the proof", func() bool { return r.report().Validated })
		if report := r.report(); report.ValidFrom != 21 || report.End > 9 {
			r.t.Errorf("the copy does not wait for offset 20: %+v", report)
		}

		r.elect(slices.Concat(log, more)...)
		r.awaitStop(mirror.Compacted, model.NoOffset)
	})
}
