package node_test

import (
	"encoding/binary"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// A frame's claimed length reserves memory. The total must not exceed the budget plus one frame,
// however many connections do this.
func TestFramesThatLieAboutTheirLengthHoldBoundedMemory(t *testing.T) {
	attackTest(t, nil, 700<<20, // 5 GiB are claimed; the limit includes uncollected garbage
		func(v victim) {
			var conns []net.Conn
			for range 50 {
				c := v.bad()
				b := frame(int16(kmsg.Produce), 9, 1, make([]byte, 100))
				binary.BigEndian.PutUint32(b, 100<<20)
				_, _ = c.Write(b)
				conns = append(conns, c)
			}
			time.Sleep(200 * time.Millisecond) // let the well-behaved client run meanwhile
			var all sync.WaitGroup
			for _, c := range conns {
				all.Go(func() { sendAndDrain(v.t, c, nil) })
			}
			all.Wait()
		})
}

// Frames that claim a large size but never arrive must not starve well-behaved clients of the
// memory budget.
func TestFramesThatLieAboutTheirLengthDoNotStarveOthers(t *testing.T) {
	attackTest(t, nil, 250<<20, func(v victim) {
		for range 40 {
			b := frame(int16(kmsg.Produce), 9, 1, make([]byte, 100))
			binary.BigEndian.PutUint32(b, 15<<20)
			_, _ = v.bad().Write(b)
		}
		time.Sleep(100 * time.Millisecond)
	})
}

// The clients request a lot of data and never read the responses.
func TestClientsThatNeverRead(t *testing.T) {
	attackTest(t, nil, 300<<20, func(v victim) {
		c := v.dial()
		for range 30 {
			c.produce("t", 1, build(plain(), strings.Repeat("x", 500_000)))
		}
		fetch := fetchRequest("", v.topic, 0)
		fetch.Topics[0].Partitions[0].PartitionMaxBytes = 50 << 20
		fetch.SetVersion(13)
		ask := kmsg.NewRequestFormatter().AppendRequest(nil, fetch, 1)
		for range 50 {
			bad := v.bad()
			_ = bad.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
			for range 500 {
				if _, err := bad.Write(ask); err != nil {
					break // the node has stopped reading
				}
			}
		}
	})
}

func TestAThousandSilentConnections(t *testing.T) {
	suite.Bulk(t)
	attackTest(t, nil, 100<<20, func(v victim) {
		half := frame(int16(kmsg.Metadata), 9, 1, make([]byte, 1000))
		for i := range 1000 {
			c := v.bad()
			if i%2 == 1 {
				_, _ = c.Write(half[:1+i%100]) // in the middle of a frame
			}
		}
	})
}

// Connections that stall in the middle of a frame, or whose peer vanishes, are closed after a
// timeout. connections.max.idle.ms applies to idle ones.
func TestSilentPeersAreClosedInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, nil, map[string]string{"connections.max.idle.ms": "600000"})
		v := victim{fixture: f}
		started := time.Now()
		closed := func(c net.Conn) time.Duration {
			_ = c.SetDeadline(time.Time{})
			if _, err := c.Read(make([]byte, 1)); err == nil {
				t.Error("the node sent something")
			}
			return time.Since(started)
		}
		silent := v.bad()
		half := v.bad()
		gone := v.from("7.7.7.7")
		_, _ = half.Write(frame(int16(kmsg.Metadata), 9, 1, make([]byte, 100))[:50])
		f.net.Cut("7.7.7.7", "127.0.0.1", true)
		if d := closed(half); d < 29*time.Second || d > time.Minute {
			t.Errorf("half a frame was awaited for %v", d)
		}
		if d := closed(silent); d < 9*time.Minute || d > 13*time.Minute {
			t.Errorf("a silent connection was closed after %v", d)
		}
		f.net.Cut("7.7.7.7", "127.0.0.1", false)
		if d := closed(gone); d > 14*time.Minute {
			t.Errorf("a vanished peer was closed after %v", d)
		}
	})
}

func TestConnectionLimits(t *testing.T) {
	props := map[string]string{
		"max.connections.per.ip": "3", "max.connections.per.ip.overrides": "10.0.0.1:100,9.9.9.9:1",
	}
	attackTest(t, props, 50<<20, func(v victim) {
		alive := func(c net.Conn) bool {
			_, _ = c.Write(frame(int16(kmsg.ApiVersions), 0, 1, nil))
			_, err := io.ReadFull(c, make([]byte, 4))
			return err == nil
		}
		var conns []net.Conn
		for i := range 6 {
			c := v.bad()
			if got, want := alive(c), i < 3; got != want {
				v.t.Errorf("connection %d of one address: served %v, want %v", i+1, got, want)
			}
			conns = append(conns, c)
		}
		if !alive(v.from("9.9.9.9")) || alive(v.from("9.9.9.9")) {
			v.t.Error("the override of 9.9.9.9 is one connection")
		}
		conns[0].Close() // frees a slot for another connection
		wait.Until(v.t, "the closed connection to free its slot", func() bool { return alive(v.bad()) })
	})
}

// As in Kafka, connections beyond max.connections wait instead of being rejected.
func TestConnectionsBeyondTheTotalWait(t *testing.T) {
	attackTest(t, map[string]string{"max.connections": "5"}, 50<<20, func(v victim) {
		var conns []net.Conn // the test and the well-behaved client already have one connection each
		for range 5 {
			conns = append(conns, v.bad())
		}
		served := make(chan net.Conn, 5)
		for _, c := range conns {
			_, _ = c.Write(frame(int16(kmsg.ApiVersions), 0, 1, nil))
			go func() {
				if _, err := io.ReadFull(c, make([]byte, 4)); err == nil {
					served <- c
				}
			}()
		}
		for range 3 {
			(<-served).Close()
		}
		<-served
		<-served
	})
}
