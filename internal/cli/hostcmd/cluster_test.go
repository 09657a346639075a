package hostcmd

import (
	"io"
	"log/slog"
	"net"
	"testing"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/ottlatest"
)

// dropConnections returns the address of a proxy that closes its first connections after their first request.
func dropConnections(t *testing.T, broker string, drops int) string {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { proxy.Close() })
	go func() {
		for ; ; drops-- {
			client, err := proxy.Accept()
			if err != nil {
				return
			}
			if drops > 0 {
				client.Read(make([]byte, 1024))
				client.Close()
				continue
			}
			server, err := net.Dial("tcp", broker)
			if err != nil {
				return
			}
			go io.Copy(client, server)
			go func() {
				io.Copy(server, client)
				server.Close()
				client.Close()
			}()
		}
	}()
	return proxy.Addr().String()
}

func TestServiceOutlastsABrokerThatStopsWhileItConnects(t *testing.T) {
	broker := ottlatest.NewCluster(t).Bootstrap()[0]
	const always = 1 << 30
	for drops, wantError := range map[int]bool{maxDrops: false, always: true} {
		cmd := new(cobra.Command)
		flags := AddFlags(cmd, slog.LevelInfo)
		props := host.Properties{"bootstrap.servers": dropConnections(t, broker, drops)}
		if err := cmd.ParseFlags([]string{"-b", props["bootstrap.servers"]}); err != nil {
			t.Fatal(err)
		}
		if _, err := flags.Reach(t.Context(), command.Host{Err: io.Discard}, props); (err != nil) != wantError {
			t.Errorf("after %d closed connections: got %v", drops, err)
		}
	}
}
