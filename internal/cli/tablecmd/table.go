package tablecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/connectcmd"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/topictable"
)

const tableLong = `Keeps an Apache Iceberg table equal to a topic. It creates a sink connector that starts at the
earliest offset, waits until the table has the records that the topic has now, and prints how to
open the table in DuckDB, pyiceberg and Spark. The connector then keeps running.

A compacted topic, Debezium's change events, a SQL table with a primary key and a materialized view
with changing rows give an Iceberg table with the latest row of each key. Any other topic gives a
row for each record. The format is taken from the first and last records.

It needs a Connect worker and an Iceberg catalog. A node runs both with ottla.services.enable=true,
which is the default without a properties file. For another catalog, add
--set iceberg.catalog.uri=URL. Running the command again waits for the same connector, and changes
only what the flags name.

The exit code is 1 if the connector fails or the table lacks records, or if change events no
longer have all rows of their table.`

const (
	appendMode = "append"
	upsertMode = "upsert"
)

// tableCommand is one run of `ottla topic table`.
type tableCommand struct {
	h          command.Host
	connection *command.Connection

	// The flags.
	table, mode, format, partitionBy string
	workerURL, registryURL           string
	interval                         time.Duration
	set                              []string
	noWait, partial                  bool

	topic     string
	connector string
	worker    *rest.Client
	// config is the connector's, once it exists.
	config map[string]string
}

// New returns the subcommand table of the command topic, whose connection flags it shares.
func New(h command.Host, connection *command.Connection) *cobra.Command {
	c := &tableCommand{h: h, connection: connection}
	cmd := &cobra.Command{
		Use:   "table TOPIC",
		Short: "Keep an Iceberg table equal to a topic",
		Long:  tableLong,
		Args:  command.Arguments(1, 1),
		Example: "  ottla topic table orders\n" +
			"  ottla topic table clicks --table web.clicks --partition-by 'day(time)'\n" +
			"  ottla topic table orders --set iceberg.catalog.uri=https://catalog.example.com",
	}
	flags := cmd.Flags()
	flags.StringVar(&c.table, "table", "", "`name` of the Iceberg table, as NAMESPACE.TABLE (default: default.TOPIC)")
	flags.StringVar(&c.mode, "mode", "", "append or upsert, instead of the `mode` that suits the topic")
	flags.StringVar(&c.format, "format", "", "`format` of the values, instead of detecting it: "+formatNames())
	flags.StringVar(&c.partitionBy, "partition-by", "",
		"partitioning of a new Iceberg table, as `terms` such as 'day(time),region'")
	flags.DurationVar(&c.interval, "commit-interval", topictable.DefaultCommitInterval,
		"`time` between commits to the Iceberg table")
	flags.StringArrayVar(&c.set, "set", nil, "set a property of the connector, as `key=value` (may be repeated)")
	flags.BoolVar(&c.noWait, "no-wait", false, "do not wait for the backfill")
	flags.BoolVar(&c.partial, "partial", false, "accept change events whose oldest records have been deleted")
	flags.StringVar(&c.workerURL, "connect-url", "",
		"`URL` of a Connect worker (default: the profile's or the cluster's; environment: "+serviceaddr.ConnectURLEnv+
			")")
	flags.StringVar(&c.registryURL, "registry", "",
		"`URL` of the schema registry (default: the profile's or the cluster's; environment: "+
			serviceaddr.RegistryURLEnv+")")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c.topic = args[0]
		chosen, err := c.parseFlags(flags.Changed("commit-interval"))
		if err != nil {
			return err
		}
		return c.run(cmd.Context(), chosen)
	}
	return cmd
}

func formatNames() string { return strings.Join(topictable.Formats(), ", ") }

// parseFlags returns the properties of the connector that the flags have chosen.
func (c *tableCommand) parseFlags(hasInterval bool) (map[string]string, error) {
	c.table = cmp.Or(c.table, topictable.DefaultTable(c.topic))
	if err := topictable.CheckTable(c.table); err != nil {
		return nil, command.UsageErrorf("invalid --table %q: %v", c.table, err)
	}
	c.connector = topictable.Connector(c.table)
	if c.format != "" && !slices.Contains(topictable.Formats(), c.format) {
		return nil, command.UsageErrorf("invalid --format %q: expected %s", c.format, formatNames())
	}
	if c.interval < time.Millisecond {
		return nil, command.UsageErrorf("invalid --commit-interval: it must be at least 1ms")
	}
	chosen := map[string]string{}
	switch c.mode {
	case "":
	case appendMode, upsertMode:
		chosen[topictable.UpsertProperty] = strconv.FormatBool(c.mode == upsertMode)
	default:
		return nil, command.UsageErrorf("invalid --mode %q: expected append or upsert", c.mode)
	}
	if c.partitionBy != "" {
		chosen[topictable.PartitionByProperty] = c.partitionBy
	}
	if c.partial {
		chosen[spec.PartialProperty] = "true"
	}
	if hasInterval {
		chosen[topictable.IntervalProperty] = strconv.FormatInt(c.interval.Milliseconds(), 10)
	}
	for _, pair := range c.set {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, command.UsageErrorf("invalid --set: expected key=value")
		}
		if slices.Contains([]string{"name", "connector.class", "topics", "topics.regex", "iceberg.tables"}, key) {
			return nil, command.UsageErrorf("--set cannot change %s; use --table, or `%s connect create`",
				key, c.h.Name())
		}
		chosen[strings.TrimSpace(key)] = strings.TrimSpace(value)
	}
	return chosen, nil
}

func (c *tableCommand) run(ctx context.Context, chosen map[string]string) error {
	cl, err := c.connection.Client()
	if err != nil {
		return err
	}
	defer cl.Close()
	source, err := topictable.Open(ctx, cl, c.topic, rest.LazyRegistry(ctx, c.registry()), c.connection.Timeout())
	if err != nil {
		return c.connection.Explain(err)
	}
	c.worker = rest.WorkerPeer("--connect-url").Client(c.connection.Endpoint(c.workerURL, serviceaddr.ConnectURLEnv))
	c.worker.Timeout = connectcmd.WorkerTimeout
	wait := backfill{tableCommand: c, source: source}
	c.config, err = c.worker.Connect().Config(ctx, c.connector)
	switch {
	case restclient.IsNotFound(err):
		err = c.create(ctx, source, chosen)
	case err != nil && restclient.Status(err) == 0 && !errors.Is(err, command.ErrDefaultAddress):
		err = fmt.Errorf("%w\nA node with a properties file runs a worker and a catalog with "+
			"ottla.services.enable=true, and only a worker with ottla.connect.enable=true", err)
	case err == nil:
		wait.updated, err = c.update(ctx, chosen)
	}
	if err != nil {
		return err
	}
	if !c.noWait {
		if err := wait.run(ctx); err != nil {
			return err
		}
	}
	return c.printResult(ctx, source)
}

func (c *tableCommand) registry() command.Endpoint {
	return c.connection.Endpoint(c.registryURL, serviceaddr.RegistryURLEnv)
}

func (c *tableCommand) create(ctx context.Context, source *topictable.Source, chosen map[string]string) error {
	c.config = chosen
	report, err := c.report(ctx)
	if err != nil { // it names the settings if there is no catalog
		return err
	}
	_, exists := c.tableIn(report)
	plan, err := source.Plan(ctx, topictable.Request{
		Table:      c.table,
		Format:     c.format,
		Properties: chosen,
		IsNew:      c.usesOwnCatalog() && !exists,
		Connect:    c.connection.Client,
		Remedies: topictable.Remedies{
			ValueFormat: "Name it with --format, or the schema registry with --registry",
			KeyFormat:   "Add --set key.converter=CLASS",
			NoValues:    "add --format with one of " + formatNames(),
			Mode:        "choose the mode with --mode",
			Partial:     "add --partial",
		},
	})
	if err != nil {
		return c.connection.Explain(err)
	}
	if plan.Doubtful {
		c.h.Warn("each record becomes a row, although its key has some of its fields, as in an unwrapped change " +
			"event. If a record replaces the earlier one of its key, use --mode upsert, with a new --table")
	}
	registryURL := ""
	if plan.NeedsRegistry() { // the sample of an empty topic has not used it
		registry := rest.RegistryClient(c.registry())
		if err := registry.CheckDefault(ctx); errors.Is(err, command.ErrDefaultAddress) {
			return err
		}
		// With the URLs of all nodes, a task finds its own node's registry, which it uses without a password.
		registryURL = serviceaddr.WithScheme(cmp.Or(strings.Join(registry.URLs, ","), registry.Peer.Address))
	}
	c.config = plan.Config(registryURL)
	// Old offsets would make it skip records that a new table lacks, whereas a table that remains knows which it has.
	if err := c.worker.Connect().CreateAfresh(ctx, c.connector, c.config, nil); err != nil {
		return err
	}
	fmt.Fprintf(c.h.Out, "created connector %s: %s\n", output.Escape(c.connector), output.Escape(plan.String()))
	return nil
}

// update gives an existing connector the chosen properties, and reports whether any of them is new.
func (c *tableCommand) update(ctx context.Context, chosen map[string]string) (changed bool, _ error) {
	if c.config["topics"] != c.topic || c.config["iceberg.tables"] != c.table {
		return false, fmt.Errorf(
			"connector %s writes other topics or tables (%s to %s); choose another name with --table",
			c.connector, output.Escape(c.config["topics"]), output.Escape(c.config["iceberg.tables"]))
	}
	changes := maps.Clone(chosen)
	maps.DeleteFunc(changes, func(name, value string) bool { return c.config[name] == value })
	_, newMode := changes[topictable.UpsertProperty]
	_, newPartitioning := changes[topictable.PartitionByProperty]
	if newMode || newPartitioning || c.format != "" && !topictable.UsesFormat(c.config, c.format) {
		return false, fmt.Errorf("table %s already has another mode, format or partitioning; choose another name with "+
			"--table, or drop the table and run `%s connect delete %s`", c.table,
			c.h.Name(),
			human.ShellWord(c.connector))
	}
	if len(changes) == 0 {
		fmt.Fprintf(c.h.Out, "connector %s already exists\n", output.Escape(c.connector))
		return false, nil
	}
	if err := c.checkSameDestination(ctx, changes); err != nil {
		return false, err
	}
	if err := c.worker.Connect().PatchConfig(ctx, c.connector, changes); err != nil {
		return false, err
	}
	maps.Copy(c.config, changes)
	fmt.Fprintf(c.h.Out, "updated connector %s\n", output.Escape(c.connector))
	return true, nil
}

// checkSameDestination rejects changes that would send the rest of the topic to another table or branch.
func (c *tableCommand) checkSameDestination(ctx context.Context, changes map[string]string) error {
	destination := []string{
		topictable.CatalogPrefix + "uri",
		topictable.CatalogPrefix + "warehouse",
		topictable.CatalogPrefix + "prefix",
		topictable.BranchProperty,
	}
	for _, name := range destination {
		if _, changed := changes[name]; !changed {
			continue
		}
		offsets, err := c.offsets(ctx)
		if err != nil || len(offsets) == 0 {
			return err
		}
		return fmt.Errorf("with another %s, the table would lack the records that the connector has already written; "+
			"run `%s connect delete %s`, and repeat this command", name, c.h.Name(), human.ShellWord(c.connector))
	}
	return nil
}

// offsets returns the offsets that the connector has committed for the topic, by partition.
func (c *tableCommand) offsets(ctx context.Context) (map[int32]int64, error) {
	stored, err := connectcmd.SinkOffsets(ctx, c.worker, c.connector)
	offsets := map[int32]int64{}
	for _, o := range stored {
		if o.Topic == c.topic {
			offsets[o.Partition] = o.Next
		}
	}
	return offsets, err
}

func (c *tableCommand) usesOwnCatalog() bool {
	return len(host.Properties(c.config).Under(topictable.CatalogPrefix)) == 0
}

// report describes the connector's catalog. Only that of the cluster also lists the topic's tables.
func (c *tableCommand) report(ctx context.Context) (report catalog.Report, _ error) {
	if !c.usesOwnCatalog() {
		other := host.Properties(c.config).Under(topictable.CatalogPrefix)
		if uri, err := url.Parse(other["uri"]); err == nil {
			uri.User = nil
			report.URI = uri.String()
		}
		report.Name = other["warehouse"]
		report.Authenticates = other["credential"]+other["token"] != ""
		return report, nil
	}
	err := c.worker.Connect().IcebergReport(ctx, c.topic, &report)
	return report, err
}

// tableIn returns the command's table, or false if it has no record of the topic.
func (c *tableCommand) tableIn(report catalog.Report) (catalog.TableReport, bool) {
	i := slices.IndexFunc(report.Tables, func(t catalog.TableReport) bool { return t.Name == c.table })
	if i < 0 {
		return catalog.TableReport{}, false
	}
	return report.Tables[i], true
}

func (c *tableCommand) printResult(ctx context.Context, source *topictable.Source) error {
	report, err := c.report(ctx)
	if err != nil {
		return err
	}
	state := "is up to date"
	table, found := c.tableIn(report)
	switch {
	case c.noWait:
		state = "is being written; see `" + c.h.Name() + " connect status " + human.ShellWord(c.connector) + "`"
	case found && table.Rows >= 0:
		state += fmt.Sprintf(": %s, %v", human.Count(table.Rows, "row", "rows"), output.Bytes(table.Bytes))
	case !found && (c.usesOwnCatalog() || source.Size() == 0):
		state = "will be created with the first record that has a value"
	}
	fmt.Fprintf(c.h.Out, "table %s %s\n", output.Escape(c.table), output.Escape(state))
	if report.URI == "" {
		c.h.Warn("no engine can open the table yet: set ottla.iceberg.listener on a node or worker")
		return nil
	}
	for _, example := range report.Examples(c.table) {
		text := strings.ReplaceAll(rest.EscapeLines(example.Text), "\n", "\n  ")
		fmt.Fprintf(c.h.Out, "\n%s:\n  %s\n", example.Engine, text)
	}
	return nil
}
