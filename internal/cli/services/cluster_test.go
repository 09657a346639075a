package services

import (
	"io"
	"log/slog"
	"net"
	"testing"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
)

// dropConnections returns the address of a proxy that closes its first connections after their first request.
func dropConnections(t *testing.T, broker string, drops int) string {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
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
	broker := startConsoleNode(t, nil).Addr("PLAINTEXT")
	const always = 1 << 30
	for drops, wantError := range map[int]bool{maxDrops: false, always: true} {
		cmd := new(cobra.Command)
		flags := addServiceFlags(cmd, slog.LevelInfo)
		props := properties{"bootstrap.servers": dropConnections(t, broker, drops)}
		noError(t, cmd.ParseFlags([]string{"-b", props["bootstrap.servers"]}))
		if _, err := flags.reach(t.Context(), command.Host{Err: io.Discard}, props); (err != nil) != wantError {
			t.Errorf("after %d closed connections: got %v", drops, err)
		}
	}
}
