package link

import (
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/quorum"
)

// A snapshot download from a controller that goes silent times out. Only fetches discover the new
// leader, so the download must not block them.
func TestSnapshotFetchTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, there := net.Pipe()
		defer there.Close()
		go func() {
			if frame, err := wire.NewFrameReader(there, 1<<20).Next(); err == nil {
				respond(there, frame, supporting(wire.Versions{int16(kmsg.FetchSnapshot): {Max: 1}}))
			}
			_, _ = io.Copy(io.Discard, there)
		}()
		r := NewRemote(RemoteConfig{
			Dial:    func(context.Context, string, string) (net.Conn, error) { return here, nil },
			Servers: []string{"a:1"}, Log: slog.New(slog.DiscardHandler),
		})
		defer r.Close()
		in, err := r.Snapshot(t.Context(), quorum.SnapshotID{End: 10, Epoch: 1})
		if err != nil {
			t.Fatal(err)
		}
		if n, err := in.Read(make([]byte, 1)); err == nil {
			t.Errorf("%d bytes came from who says nothing", n)
		}
		if r.fetches != nil {
			t.Error("who says nothing would be asked again")
		}
	})
}

func TestACopyOfADiskDoesNotContactTheOriginalControllers(t *testing.T) {
	logged := []quorum.Voter{{Host: "a", Port: 1}, {Host: "moved", Port: 1}}
	for listed, want := range map[string]string{"a:1 b:1": "a:1 b:1 moved:1", "x:1 y:1": "x:1 y:1"} {
		if got := strings.Join(withLoggedVoters(strings.Fields(listed), logged), " "); got != want {
			t.Errorf("with %s: got %s, want %s", listed, got, want)
		}
	}
}
