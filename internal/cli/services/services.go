// Package services implements command.Services, which is what the full program adds to the command line for Connect,
// the schema registry and the console. It passes on the commands of connectcmd, erasecmd, schemacmd, tablecmd and
// hostcmd, and the services of package host. Its own files extend commands of the core build: apply, doctor, dev demo,
// produce and consume. The end-to-end tests of the services' commands are here too.
//
// It is separate from package cli, which receives it through command.Host, so that the core build links none of it.
package services

import (
	"context"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/connectcmd"
	"ottla.dev/ottla/internal/cli/erasecmd"
	"ottla.dev/ottla/internal/cli/hostcmd"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/cli/schemacmd"
	"ottla.dev/ottla/internal/cli/tablecmd"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/internal/host/local"
)

type services struct{ plugins func() connect.Plugins }

var _ local.Embedder = services{}

// New returns the services. It calls plugins only when a command needs them.
func New(plugins func() connect.Plugins) command.Services { return services{plugins} }

func (s services) Commands(h command.Host) []*cobra.Command {
	registry := command.Group(&cobra.Command{Use: "registry", Short: "Run a schema registry"})
	registry.AddCommand(hostcmd.NewRegistryServe(h))
	return []*cobra.Command{
		connectcmd.New(h, s.plugins), hostcmd.NewConsole(h), erasecmd.New(h), registry, schemacmd.New(h),
	}
}

func (services) SQLServe(h command.Host) *cobra.Command { return hostcmd.NewSQLServe(h) }

func (services) TopicTable(h command.Host, c *command.Connection) *cobra.Command {
	return tablecmd.New(h, c)
}

func (s services) Embed(ctx context.Context, n local.Node) (local.Embedded, error) {
	return host.Program{Plugins: s.plugins, Registry: rest.NodeRegistry}.Embed(ctx, n)
}

func (services) CheckEmbedded(n local.Node) (warnings []string, err error) { return host.Check(n) }
