package migratecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/servecmd"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/node"
)

const migrateLong = `Moves a running cluster of Apache Kafka 3.9 to 4.4 (KRaft) to Ottla in place, one node at a time,
and back. Nodes keep their properties files, directories and addresses, and clients keep running.

The commands with --config run on the machine of that node, as the user that owns its directories.
They read the phase from the cluster, print their steps, and act only with --execute. Any of them can
be interrupted and run again. Only finish cannot be undone. See docs/users/from-kafka.md.

For older versions, ZooKeeper and managed services, use ottla standby.`

const migrateHooksLong = `

--stop and --start are shell commands that stop the old program and start the new one. Without them,
the command asks you to do that, and waits.`

// New returns `ottla migrate`.
func New(h command.Host) *cobra.Command {
	return command.ClusterGroup(h, &cobra.Command{
		Use:   "migrate",
		Short: "Move a running Apache Kafka cluster to Ottla in place, or back",
		Long:  migrateLong,
	}, newMigrateCheck, newMigrateCanary, newMigrateBrokers, newMigrateControllers,
		newMigrateVerify, newMigrateBack, newMigrateFinish)
}

// migration is one run of a command on the machine of a node.
type migration struct {
	h       command.Host
	cluster *command.Cluster
	source  servecmd.SettingsSource

	// The flags of the commands that replace the node's program.
	stop, start    string
	wait           time.Duration
	execute, force bool
	outOfTurn      bool

	quick bool // the flag of check

	// run sets these fields.
	settings *config.Config
	site     *node.Site
	admin    *admin.Client

	voters []migrate.Voter // as last seen; they are needed while there is no active controller
}

// command completes cmd with the flags that select the node, and makes it call do.
func (m *migration) command(cmd *cobra.Command, do func(context.Context) error) *cobra.Command {
	cmd.Args = command.Arguments(0, 0)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return m.run(cmd.Context(), do) }
	cmd.Flags().StringVarP(&m.source.File, "config", "c", "", "`file` with the properties of the node on this machine")
	m.source.AddFlags(cmd)
	return cmd
}

func (m *migration) run(ctx context.Context, do func(context.Context) error) (err error) {
	if m.source.File == "" && !m.source.Env {
		return command.UsageErrorf("--config is required: the server.properties of the node on this machine; " +
			"for a managed service, use `ottla standby`")
	}
	log := slog.New(slog.NewTextHandler(m.h.Err, &slog.HandlerOptions{
		Level:       slog.LevelWarn,
		ReplaceAttr: servecmd.WithoutTime,
	}))
	if m.settings, err = m.source.Load(log); err != nil {
		return nodeObstacle(err)
	}
	if m.site, err = node.OpenSite(ctx, node.Config{Settings: m.settings, Log: log}); err != nil {
		return nodeObstacle(err)
	}
	defer m.site.Close()
	return m.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		m.admin = a
		return do(ctx)
	})
}

// nodeObstacle reports properties or directories with which not even the cluster can be checked.
func nodeObstacle(err error) error {
	return command.ExitError(3, fmt.Errorf(
		"the node would not start with Ottla, and the cluster was not checked: %w\n%s", err, standbyInstead))
}

// replacing is like command, for a command that replaces the node's program.
func (m *migration) replacing(cmd *cobra.Command, do func(context.Context) error) *cobra.Command {
	cmd.Long += migrateHooksLong
	flags := cmd.Flags()
	flags.StringVar(&m.stop, "stop", "", "shell `command` that stops the old program")
	flags.StringVar(&m.start, "start", "", "shell `command` that starts the new program in the background")
	flags.DurationVar(&m.wait, "wait", 30*time.Minute, "maximum `time` for each step")
	flags.BoolVar(&m.force, "force", false,
		"stop the node even if partitions become unavailable, but never at the cost of the quorum")
	flags.BoolVar(&m.outOfTurn, "out-of-turn", false, "do not wait for the nodes with lower IDs to go first")
	command.ExecuteFlag(cmd, &m.execute)
	return m.command(cmd, do)
}

func newMigrateBrokers(h command.Host, c *command.Cluster) *cobra.Command {
	m := &migration{h: h, cluster: c}
	return m.replacing(&cobra.Command{
		Use:   "brokers",
		Short: "Move this node, a broker without the controller role, to Ottla",
		Long: `Waits until the cluster can do without this broker, keeps Kafka from starting on its directories,
replaces Kafka with Ottla, and waits until all its replicas are in sync. Run it on each broker in turn.`,
		Example: `  ottla migrate brokers --config server.properties
  ottla migrate brokers --config server.properties --stop 'sudo systemctl stop kafka' --start 'sudo systemctl start ottla' --execute`,
	}, func(ctx context.Context) error {
		if m.settings.IsController() {
			return errors.New("this node has the controller role; use `ottla migrate controllers`")
		}
		return m.replace(ctx, migrate.Ottla)
	})
}

func newMigrateControllers(h command.Host, c *command.Cluster) *cobra.Command {
	m := &migration{h: h, cluster: c}
	return m.replacing(&cobra.Command{
		Use:   "controllers",
		Short: "Move this node, a controller or a combined node, to Ottla",
		Long: `Replaces Kafka with Ottla on this node, which then votes in Kafka's quorum. Run it on each
controller in turn, after the brokers, and on the active controller last. When that one runs Ottla,
the controllers hand the quorum over. From its stop to its start there is no active controller:
clients continue, but leaders cannot change.`,
		Example: `  ottla migrate controllers --config server.properties
  ottla migrate controllers --config server.properties --stop 'sudo systemctl stop kafka' --start 'sudo systemctl start ottla' --execute`,
	}, func(ctx context.Context) error {
		if !m.settings.IsController() {
			return errors.New("this node does not have the controller role; use `ottla migrate brokers`")
		}
		return m.replace(ctx, migrate.Ottla)
	})
}

func newMigrateBack(h command.Host, c *command.Cluster) *cobra.Command {
	m := &migration{h: h, cluster: c}
	return m.replacing(&cobra.Command{
		Use:   "back",
		Short: "Return this node to Apache Kafka",
		Long: `Stops Ottla on this node, replays its journal, releases its directories and starts Kafka. It works
in any phase before finish. Run it on each node in turn, on the controllers first. On the first
controller it hands the quorum back; until Kafka has started there, no controller is active.`,
		Example: `  ottla migrate back --config server.properties
  ottla migrate back --config server.properties --stop 'sudo systemctl stop ottla' --start 'sudo systemctl start kafka' --execute`,
	}, func(ctx context.Context) error { return m.replace(ctx, migrate.Kafka) })
}

func newMigrateFinish(h command.Host, c *command.Cluster) *cobra.Command {
	m := &migration{h: h, cluster: c}
	cmd := m.command(&cobra.Command{
		Use:   "finish",
		Short: "End the way back, and allow feature upgrades",
		Long: `Tells all controllers that the cluster stays with Ottla. They then accept feature upgrades and
tiered topics, and ottla migrate back is rejected. This cannot be undone. Run it once, on any node.`,
		Example: "  ottla migrate finish --config server.properties --execute",
	}, m.finish)
	command.ExecuteFlag(cmd, &m.execute)
	return cmd
}

func (m *migration) finish(ctx context.Context) error {
	view, err := m.observe(ctx, true)
	if err != nil {
		return err
	}
	if view.state == nil {
		return view.unreadable
	}
	pending, err := migrate.PlanFinish(view.Cluster)
	switch {
	case err != nil:
		return fmt.Errorf("the migration cannot be finished yet: %w", err)
	case len(pending) == 0:
		fmt.Fprintln(m.h.Out, "the migration is finished")
		return nil
	case !m.execute:
		fmt.Fprintf(m.h.Out, "would end the way back to Apache Kafka on the controllers %v; this cannot be undone\n",
			pending)
		m.h.PrintDryRun()
		return nil
	}
	for _, v := range m.voters {
		if view.Node(v.ID).Stage != migrate.OttlaQuorum {
			continue
		}
		if err := m.site.Finish(ctx, v.Address()); err != nil {
			return fmt.Errorf("controller %d: %w; run the command again", v.ID, err)
		}
	}
	fmt.Fprintln(m.h.Out, "the migration is finished; `ottla cluster feature list` shows what can be upgraded")
	return nil
}
