package services

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/spec"
)

const captureLong = `Copies tables of PostgreSQL, MySQL or MariaDB, or collections of MongoDB, into topics, and then
follows their changes. It creates a connector whose records have schemas and exact decimals, a
compacted topic for each table, and a SQL table with its columns and key. It waits for the
snapshot, and prints a query to try. The connector then keeps running.

URL starts with postgres://, mysql://, mariadb://, mongodb:// or mongodb+srv://, and may have
options such as sslmode. If it has no password, that comes from PGPASSWORD, MYSQL_PWD,
OTTLA_DATABASE_PASSWORD or a prompt. It is stored in the connector's config, and never printed.

The worker checks the database first, and nothing is changed if it finds an error. Running the
command again waits for the same connector, and adds the tables that it lacks.
The exit code is 3 if the check finds errors, and 1 if the connector fails.`

// exitInvalid is the exit code for a config with errors.
const exitInvalid = 3

// captureCommand is one run of `ottla connect capture`.
type captureCommand struct {
	h          cli.Host
	connection *cli.Connection

	// The flags.
	name, workerURL          string
	set                      []string
	onlyPrint, noWait, noSQL bool

	url    databaseURL
	names  []string          // of the tables, qualified
	exact  []string          // those of them from which another table's name differs only in case
	chosen map[string]string // by --set

	worker    *rest
	admin     *kadm.Client
	clusterID string
	existing  map[string]string // the connector's config; nil if there is none
	config    map[string]string
	tables    []worker.CapturedTable // parallel to names
	warnings  []string               // that have been printed
}

func newCapture(h cli.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "capture URL TABLE…",
		Short: "Copy a database's tables into topics, and follow their changes",
		Long:  captureLong,
		Args:  cli.Arguments(2, -1),
		Example: "  ottla connect capture postgres://app@db.example.com/shop orders customers\n" +
			"  ottla connect capture 'mysql://app@db.example.com/shop?ssl-mode=REQUIRED' orders\n" +
			"  ottla connect capture mongodb://localhost/shop orders --print",
	}
	c := &captureCommand{h: h, connection: cli.ConnectionFlags(cmd)}
	flags := cmd.Flags()
	flags.StringVar(&c.name, "name", "", "`name` of the connector, and prefix of its topics (default: the database's)")
	flags.StringArrayVar(&c.set, "set", nil,
		"set a property of the connector, as `key=value`, or remove it with key= (may be repeated)")
	flags.BoolVar(&c.onlyPrint, "print", false, "only print the config of a new connector, without the password")
	flags.BoolVar(&c.noWait, "no-wait", false, "do not wait for the snapshot")
	flags.BoolVar(&c.noSQL, "no-sql", false, "create no SQL tables")
	flags.StringVar(&c.workerURL, "url", "",
		"`URL` of a worker's REST interface (default: the profile's or the cluster's; environment: "+urlEnv+")")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := c.parse(args[0], args[1:]); err != nil {
			return cli.UsageErrorf("%v", err)
		}
		if len(c.url.unused) > 0 {
			h.Warn("these options of the URL have no effect: %s", output.Escape(strings.Join(c.url.unused, ", ")))
		}
		if c.onlyPrint {
			return c.printConfig()
		}
		return c.connection.Explain(c.run(cmd.Context()))
	}
	return cmd
}

func (c *captureCommand) parse(address string, tables []string) (err error) {
	if c.url, err = parseDatabaseURL(address, os.Getenv); err != nil {
		return err
	}
	for _, table := range tables {
		name, err := c.url.qualify(table)
		if err != nil {
			return err
		}
		if !slices.Contains(c.names, name) {
			c.names = append(c.names, name)
		}
	}
	c.name = cmp.Or(c.name, c.url.defaultName(c.names[0]))
	if c.name != replaceOthers(c.name, ".-") {
		return fmt.Errorf("invalid --name %q: use letters, digits, '.', '_' and '-'", c.name)
	}
	c.chosen = map[string]string{}
	for _, pair := range c.set {
		key, value, ok := strings.Cut(pair, "=")
		key = strings.TrimSpace(key)
		if !ok {
			return errors.New("invalid --set: expected key=value")
		}
		// Transforms can give the records other topics, keys and columns than the tables have.
		if slices.Contains([]string{"name", "connector.class", "transforms", includeProperty(c.url.class)}, key) {
			return fmt.Errorf("--set cannot change %s; edit the result of --print, and use `%s connect create`",
				key, c.h.Name())
		}
		c.chosen[key] = strings.TrimSpace(value)
	}
	if c.chosen["database.user"] == "" && !c.onlyPrint {
		return c.url.checkUser()
	}
	return nil
}

// newConfig returns the config that the connector is to have. With hide, it has no password.
func (c *captureCommand) newConfig(hide bool) map[string]string {
	config := maps.Clone(c.existing)
	if config == nil {
		config = captureDefaults(c.url.class, c.name, c.clusterID)
	}
	maps.Copy(config, c.url.connection(hide))
	// An existing connector without a list already captures all tables.
	if c.existing == nil || config[includeProperty(c.url.class)] != "" {
		includeTables(config, c.names, c.exact)
	}
	return overridden(config, c.chosen)
}

func (c *captureCommand) printConfig() error {
	config := c.newConfig(true)
	for name, value := range c.chosen {
		isSecret := spec.Secrets(nil, map[string]string{name: value}) != nil || name == mongoURLProperty
		if isSecret && value != "" && !strings.HasPrefix(value, "${") {
			config[name] = "${env:" + strings.ToUpper(replaceOthers(name, "")) + "}"
		}
	}
	encoder := json.NewEncoder(c.h.Out)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	return encoder.Encode(struct {
		Name   string            `json:"name"`
		Config map[string]string `json:"config"`
	}{c.name, config})
}

func (c *captureCommand) run(ctx context.Context) error {
	client, err := c.connection.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	c.admin = kadm.NewClient(client)
	if err := c.findConnector(ctx); err != nil {
		return err
	}
	if err := c.validate(ctx); err != nil {
		return err
	}
	missing, err := c.checkTopics(ctx)
	if err != nil {
		return err
	}

	if err := c.createTopics(ctx, missing); err != nil {
		return err
	}
	if err := c.storeConfig(ctx); err != nil {
		return err
	}
	var sqlNames []string
	if !c.noSQL {
		sqlNames = c.createSQLTables(ctx)
	}
	if !c.noWait {
		if err := c.awaitSnapshot(ctx); err != nil {
			return err
		}
	}
	c.printResult(ctx, sqlNames)
	return nil
}

// findConnector reads the config of the connector, if it exists, and completes the URL.
func (c *captureCommand) findConnector(ctx context.Context) error {
	requestCtx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	cluster, err := c.admin.BrokerMetadata(requestCtx)
	if err != nil {
		return err
	}
	c.clusterID = cluster.Cluster
	c.worker = workerPeer("--url").client(c.connection.Endpoint(c.workerURL, urlEnv))
	c.worker.timeout = workerTimeout
	c.existing, err = c.worker.connect().Config(ctx, c.name)
	if restclient.IsNotFound(err) {
		return c.askPassword(ctx)
	}
	if err != nil {
		return err
	}
	class := c.existing["connector.class"]
	if c.url.class == mySQLClass && class == mariaDBClass {
		c.url.class = class
	}
	wanted := overridden(c.url.connection(true), c.chosen)
	if class != c.url.class || serverOf(c.existing) != serverOf(wanted) || c.existing["transforms"] != "" {
		return fmt.Errorf("connector %s already exists, with another class or database, or with transforms; "+
			"choose another name with --name", c.name)
	}
	if worker.LacksSecrets(c.existing) {
		return c.askPassword(ctx)
	}
	if stored, err := parseDatabaseURL(c.existing[mongoURLProperty], os.Getenv); err == nil {
		c.url.user = cmp.Or(c.url.user, stored.user)
		c.url.password = cmp.Or(c.url.password, stored.password)
	}
	return nil
}

func (c *captureCommand) askPassword(ctx context.Context) (err error) {
	isGiven := c.url.password+c.chosen["database.password"]+c.chosen[mongoURLProperty] != ""
	if !isGiven && c.url.user != "" {
		c.url.password, err = c.h.ReadPassword(ctx, "Password of "+output.Escape(c.url.user)+": ")
	}
	return err
}

// validate has the worker check the config and the database, and sets c.config and c.tables.
func (c *captureCommand) validate(ctx context.Context) error {
	c.config = c.newConfig(false)
	problems, found, err := c.worker.validateWith(ctx, connectorFile{Name: c.name, Config: c.config}, true)
	if err != nil {
		return err
	}
	// Providers and frameworks write mysql:// for MariaDB too.
	namesMariaDB := func(p problemRow) bool { return strings.Contains(p.Message, "connector.class="+mariaDBClass) }
	if c.url.class == mySQLClass && c.existing == nil && slices.ContainsFunc(problems, namesMariaDB) {
		c.url.class = mariaDBClass
		return c.validate(ctx)
	}
	if ambiguous := ambiguousNames(c.names, found); c.exact == nil && ambiguous != nil {
		c.exact = ambiguous
		return c.validate(ctx)
	}
	var faults []string
	for _, p := range problems {
		if p.Level == "error" {
			faults = append(faults, p.Property+": "+p.Message)
		}
	}
	if len(faults) == 0 && found == nil {
		return fmt.Errorf("the worker cannot describe tables; upgrade it, or give the result of --print to "+
			"`%s connect create`", c.h.Name())
	}
	if len(faults) == 0 {
		c.tables, faults = chooseTables(c.names, found)
	}
	if len(faults) > 0 {
		return cli.ExitError(exitInvalid, errors.New(escapeLines(strings.Join(faults, "\n")+"\nNothing was changed")))
	}
	for _, p := range problems {
		c.warnings = append(c.warnings, p.Message)
		c.h.Warn("%s", escapeLines(p.Message))
	}
	return nil
}

// ambiguousNames returns the names that match several tables unless case matters.
func ambiguousNames(names []string, found []worker.CapturedTable) (ambiguous []string) {
	for _, name := range names {
		matches := slices.DeleteFunc(slices.Clone(found), func(t worker.CapturedTable) bool {
			return !strings.EqualFold(t.Name, name)
		})
		if len(matches) > 1 {
			ambiguous = append(ambiguous, name)
		}
	}
	return ambiguous
}

// chooseTables returns the tables with these names, or why some cannot be captured.
func chooseTables(names []string, found []worker.CapturedTable) (tables []worker.CapturedTable, faults []string) {
	for _, name := range names {
		i := slices.IndexFunc(found, func(t worker.CapturedTable) bool { return t.Name == name })
		if i < 0 {
			i = slices.IndexFunc(found, func(t worker.CapturedTable) bool { return strings.EqualFold(t.Name, name) })
		}
		if i < 0 {
			faults = append(faults, name+" does not exist, is a view, or is hidden from the user")
			continue
		}
		t := found[i]
		if t.Key == nil {
			faults = append(faults, fmt.Sprintf("%s has no primary key, so an update or a delete would not identify "+
				"its row; add one, or name unique columns with --set %s",
				t.Name, human.ShellWord("message.key.columns="+t.Name+":COLUMN")))
		}
		for _, other := range found {
			if other.Topic == t.Topic && other.Name != t.Name {
				faults = append(faults, fmt.Sprintf("%s and %s would share the topic %s; capture one of them with "+
					"another --name", t.Name, other.Name, t.Topic))
			}
		}
		tables = append(tables, t)
	}
	return tables, faults
}

func (c *captureCommand) storeConfig(ctx context.Context) (err error) {
	outcome := "connector %s already exists\n"
	switch {
	case c.existing == nil:
		// The topics are empty, so old offsets would leave out the snapshot.
		err = c.worker.createAfresh(ctx, c.name, c.config)
		outcome = "created connector %s\n"
	case !maps.Equal(c.existing, c.config):
		err = c.worker.connect().PutConfig(ctx, c.name, c.config)
		outcome = "updated connector %s\n"
	}
	if err == nil {
		fmt.Fprintf(c.h.Out, outcome, c.name)
	}
	return err
}
