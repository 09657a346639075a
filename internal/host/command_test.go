package host_test

import (
	"testing"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/hostcmd"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/host"
)

// These tests need both the fixtures of package host and the command `ottla console`. Package hostcmd imports host, so
// only an external test can pass the command in.

func TestConsoleCommand(t *testing.T) { host.CheckConsoleCommand(t, hostcmd.NewConsole) }

func TestEveryRouteWithoutCredentials(t *testing.T) {
	host.CheckEveryRouteWithoutCredentials(t, func(t *testing.T, props host.Properties) web.Config {
		console := hostcmd.Console{Connection: command.ConnectionFlags(new(cobra.Command))}
		if err := console.Configure(t.Context(), props); err != nil {
			t.Fatal(err)
		}
		return console.Config
	})
}
