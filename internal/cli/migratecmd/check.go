package migratecmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/baseline"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/node/migrator"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/human"
)

// oldestKafka is the first release whose Raft requests a migrating controller supports.
const oldestKafka = "3.9"

// standbyInstead is the way for a cluster that cannot be migrated in place.
const standbyInstead = "`ottla standby` moves any other cluster, also with ZooKeeper or from a managed service"

const quickUsage = "read only samples of the records, which misses gaps inside a log"

const zooKeeperMigration = "zookeeper.metadata.migration.enable"

func newMigrateCheck(h command.Host, c *command.Cluster) *cobra.Command {
	m := &migration{h: h, cluster: c}
	var baseline string
	cmd := m.command(&cobra.Command{
		Use:   "check",
		Short: "Show the phase, the next step and every obstacle",
		Long: `Checks the cluster, and the properties and directories of the node on this machine. Run it on every
node before the first step. It connects to every node as Ottla would, with this node's TLS and SASL
settings, and changes nothing. The exit code is 3 if there is an obstacle.

--baseline saves what ottla migrate verify compares the cluster with. The client needs the rights to
read and describe everything, as a super user has. It reads all records, unless --quick is given.`,
		Example: "  ottla migrate check --config server.properties --baseline baseline.json",
	}, func(ctx context.Context) error { return m.check(ctx, baseline) })
	cmd.Flags().StringVar(&baseline, "baseline", "", "save the baseline in this `file`, unless it has one")
	cmd.Flags().BoolVar(&m.quick, "quick", false, quickUsage)
	return cmd
}

func (m *migration) check(ctx context.Context, baseline string) error {
	view, err := m.observe(ctx, true)
	if err != nil {
		return err
	}
	m.printNodes(view)
	obstacles := slices.Concat(m.peerObstacles(ctx, view), m.clusterObstacles(ctx, view))
	if err := m.checkOwner(); err != nil {
		obstacles = append(obstacles, err)
	}
	id := int32(m.settings.NodeID())
	if view.Node(id).Program != migrate.Ottla {
		obstacles = append(obstacles, m.nodeObstacles()...)
	}
	if m.settings.IsController() && len(m.voters) > 0 && !view.Node(id).Voter {
		obstacles = append(obstacles, fmt.Errorf("controller %d is not a voter; add it to the quorum first", id))
	}
	for _, err := range obstacles {
		fmt.Fprintf(m.h.Out, "obstacle: %v\n", err)
	}
	phase, next := view.Phase()
	fmt.Fprintf(m.h.Out, "phase: %s\nnext: %s\n", phase, next)
	if view.HasSteps() {
		fmt.Fprintln(m.h.Out,
			"no controller is active while the last one changes to Ottla, or the first one back to Kafka")
		fmt.Fprintln(m.h.Out, "`ottla migrate finish` is the only step that cannot be undone")
	}
	if baseline != "" {
		if err := m.saveBaseline(ctx, baseline); err != nil {
			return fmt.Errorf("no baseline was saved: %w", err)
		}
	}
	if len(obstacles) > 0 {
		return command.ExitError(3, fmt.Errorf("found %s", human.Count(len(obstacles), "obstacle", "obstacles")))
	}
	var others string
	if len(view.Nodes) > 1 {
		others = "; each other node needs its own check"
	}
	fmt.Fprintf(m.h.Out, "no obstacle in the cluster or on node %d%s\n", id, others)
	return nil
}

func (m *migration) printNodes(view *migrationView) {
	for _, n := range view.Nodes {
		var facts []string
		if n.Broker {
			facts = append(facts, "broker")
		}
		if n.ID == view.Leader {
			facts = append(facts, "active controller")
		} else if n.Voter {
			facts = append(facts, "controller")
		}
		if n.Stage != "" {
			facts = append(facts, "stage "+string(n.Stage))
		}
		fmt.Fprintf(m.h.Out, "node %d: %s (%s)\n", n.ID, n.Program, strings.Join(facts, ", "))
	}
}

// nodeObstacles returns the reasons why Ottla would not start on the node that Kafka has used.
func (m *migration) nodeObstacles() []error {
	obstacles := m.site.Obstacles()
	// Ottla would ignore the property, and so stop updating ZooKeeper.
	props, _, _ := m.source.Properties(slog.New(slog.DiscardHandler)) // they have been loaded before
	if strings.EqualFold(strings.TrimSpace(props[zooKeeperMigration]), "true") {
		obstacles = append(obstacles, fmt.Errorf("%s is true; finalize the migration from ZooKeeper first",
			zooKeeperMigration))
	}
	if err := m.h.CheckEmbedding(m.settings); err != nil {
		obstacles = append(obstacles, err)
	}
	return obstacles
}

// peerObstacles returns an error for each node that Ottla on this node could not work with.
func (m *migration) peerObstacles(ctx context.Context, view *migrationView) (obstacles []error) {
	failures, err := m.site.TryPeers(ctx, m.voters)
	if err != nil {
		obstacles = append(obstacles, fmt.Errorf("the connections to the other nodes were not tried: %w", err))
	}
	for _, f := range failures {
		obstacles = append(obstacles, f)
	}
	for _, n := range view.Nodes {
		if slices.ContainsFunc(failures, func(f *migrator.PeerError) bool { return f.Node == n.ID }) {
			continue
		}
		if err := view.failures[n.ID]; err != nil {
			obstacles = append(obstacles, fmt.Errorf("controller %d does not respond to this node: %w", n.ID, err))
		} else if n.Program == migrate.Silent {
			obstacles = append(obstacles, fmt.Errorf("broker %d has replicas, but does not respond", n.ID))
		}
	}
	return obstacles
}

func (m *migration) clusterObstacles(ctx context.Context, view *migrationView) (obstacles []error) {
	if view.state == nil {
		return []error{view.unreadable}
	}
	if view.HasSteps() {
		for _, n := range view.Nodes {
			for _, p := range health.RestartCheck(view.state, n.ID) {
				obstacles = append(obstacles, fmt.Errorf("while node %d is stopped, %v", n.ID, p))
			}
		}
	}
	features, err := m.admin.Features(ctx)
	if err != nil {
		return append(obstacles, fmt.Errorf("the feature levels cannot be read: %w", err))
	}
	return append(obstacles, featureObstacles(features)...)
}

func featureObstacles(features []admin.Feature) (obstacles []error) {
	least, _ := feature.ParseMetadataVersion(oldestKafka) // a valid release
	for _, f := range features {
		if err := feature.Check(f.Name, f.Level); err != nil && f.Level > 0 {
			obstacles = append(obstacles, err)
		}
		if f.Name == feature.MetadataVersion && f.Max < least {
			obstacles = append(obstacles, fmt.Errorf("the cluster must run Apache Kafka %s or later; %s",
				oldestKafka, standbyInstead))
		}
	}
	return obstacles
}

func (m *migration) saveBaseline(ctx context.Context, name string) error {
	// An existing file may be the only record of the cluster before the migration.
	if old, err := readBaseline(name); err == nil && old.ClusterID == m.site.ClusterID().String() {
		fmt.Fprintf(m.h.Out, "kept the earlier baseline in %s\n", name)
		return nil
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s exists, and is not a baseline of this cluster", name)
	}
	topics, err := m.site.Topics()
	if err != nil {
		return err
	}
	baseline, err := baseline.Read(ctx, m.admin, scanOptions(m.h, m.quick))
	if err != nil {
		return err
	}
	if hidden := baseline.Lacks(topics); len(hidden) > 0 {
		return fmt.Errorf("topic %s has just been deleted, or the client may not describe it", hidden[0])
	}
	text, err := json.MarshalIndent(baseline, "", " ")
	if err != nil {
		return err
	}
	if err := vfs.WriteFileSync(vfs.OS(), name, append(text, '\n'), 0o600); err != nil {
		return err
	}
	fmt.Fprintf(m.h.Out, "saved %s, %s and %s in %s\n",
		human.Count(len(baseline.Partitions), "partition", "partitions"),
		human.Count(len(baseline.Groups), "group offset", "group offsets"),
		human.Count(len(baseline.Settings), "setting", "settings"), name)
	return nil
}

// scanOptions returns options that print how much has been read, now and then.
func scanOptions(h command.Host, quick bool) baseline.ScanOptions {
	reported := time.Now()
	progress := func(p baseline.ScanProgress) {
		if time.Since(reported) >= migrateProgress {
			fmt.Fprintf(h.Err, "read %d of %d partitions, %d MiB\n", p.Done, p.Total, p.Bytes>>20)
			reported = time.Now()
		}
	}
	return baseline.ScanOptions{Quick: quick, Progress: progress}
}

func newMigrateVerify(h command.Host, c *command.Cluster) *cobra.Command {
	var name string
	var quick bool
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Compare the cluster with its baseline, and the replicas with each other",
		Long: `Checks that the cluster ID, topic IDs, configs, ACLs, users and quotas of the baseline are unchanged,
that no end offset or group offset has decreased, that the last 100 offsets of each partition in the
baseline have the same bytes, and that all replicas agree on the newest 100. Compaction rewrites
records, so only the offsets of compacted topics are compared. Replica assignments, feature levels,
group configs, tokens, passwords and the state of transactions are not compared.

A record of the baseline may be missing only if the topic's retention explains that. To find gaps,
the command reads those records from every replica, unless --quick is given.

The exit code is 3 if something differs or could not be compared, such as a sample that retention
has deleted since. The command runs on any machine, in any phase.`,
		Example: "  ottla migrate verify --baseline baseline.json",
		Args:    command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			before, err := readBaseline(name)
			if err != nil {
				return err
			}
			return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
				v, err := baseline.Verify(ctx, a, before, scanOptions(h, quick))
				if err != nil {
					return err
				}
				return printVerification(h, before, v)
			})
		},
	}
	cmd.Flags().StringVar(&name, "baseline", "", "the `file` that ottla migrate check has saved")
	cmd.Flags().BoolVar(&quick, "quick", false, quickUsage)
	return cmd
}

func readBaseline(name string) (*migrate.Baseline, error) {
	if name == "" {
		return nil, command.UsageErrorf("--baseline is required; `ottla migrate check --baseline FILE` saves one")
	}
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	baseline := new(migrate.Baseline)
	if err := json.Unmarshal(text, baseline); err != nil {
		return nil, fmt.Errorf("%s is not a baseline: %w", name, err)
	}
	if baseline.Version != migrate.BaselineVersion || baseline.ClusterID == "" {
		return nil, fmt.Errorf("%s is not a baseline of version %d", name, migrate.BaselineVersion)
	}
	return baseline, nil
}

func printVerification(h command.Host, baseline *migrate.Baseline, v *baseline.Verification) error {
	counts := make(map[migrate.Outcome]int)
	for _, f := range v.Findings {
		counts[f.Outcome]++
		fmt.Fprintf(h.Out, "%s: %s\n", f.Outcome, f.What)
	}
	if len(v.Findings) > 0 {
		return command.ExitError(3, fmt.Errorf("not verified: %s, and %d could not be compared",
			human.Count(counts[migrate.Differs], "difference", "differences"), counts[migrate.NotCompared]))
	}
	fmt.Fprintf(h.Out, "verified %s, %s, %s, %s of the baseline and %s\n",
		human.Count(len(baseline.Settings), "setting", "settings"),
		human.Count(len(baseline.Groups), "group offset", "group offsets"),
		human.Count(len(baseline.Partitions), "end offset", "end offsets"),
		human.Count(v.Samples, "sample", "samples"),
		human.Count(v.Replicas, "follower", "followers"))
	if v.Expired > 0 {
		fmt.Fprintf(h.Out, "retention has deleted the oldest records of %s\n",
			human.Count(v.Expired, "partition", "partitions"))
	}
	if v.Unscanned > 0 {
		fmt.Fprintf(h.Out, "%s not searched for gaps, because of --quick or of gaps in the baseline\n",
			human.Count(v.Unscanned, "partition was", "partitions were"))
	}
	if v.Compacted > 0 {
		fmt.Fprintf(h.Out, "the records of %s were not compared, only their offsets\n",
			human.Count(v.Compacted, "compacted partition", "compacted partitions"))
	}
	return nil
}
