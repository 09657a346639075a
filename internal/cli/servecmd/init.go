package servecmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

const initLong = `Prepares a cluster with TLS, passwords, ACLs and all services, with one node on each HOST. It
changes no machine. DIR gets a directory for each node, which works wherever you copy it, the
settings of the user admin, which are also saved as a profile, and a directory for Prometheus.

HOST is the name or IP address at which clients and the other nodes reach a node. The first
three nodes are also the controllers; a cluster of one node gets them when --add brings its
third node. A node listens on these ports of all its interfaces or, with HOST:PORT, on PORT and
the next eight:

  9092 clients    9093 controller   9094 other nodes       8080 console and metrics
  8081 registry   8083 Connect      8181 Iceberg catalog   5433 PostgreSQL clients
  8082 REST proxy

To try a cluster on one machine, repeat localhost. Such nodes listen only there.

Keep DIR private and off the nodes: it has the CA key, which issues the certificates, and the key
of the backups. Running the command again only writes what is missing, such as the profile on
another machine.

Make your edits in the nodes' files in DIR, and copy them to the hosts. A new node then gets the
edits that all files share, and --replace keeps them. NODE is a node's ID or its HOST.

--remove and --replace deny the old host in the nodes' files and, if its node has stopped, in the
running cluster. Otherwise stop the node, and run --deny-removed.

--replace-ca changes to another CA in the stages trust, issue and drop. Each stage prints what to
copy, and the last two first check the running nodes. To use your own CA, put new-ca.pem and
new-ca.key into DIR. A stage also edits the CAs in the client files that you list after DIR.

--reset-password logs in on the nodes' port with a certificate, so DIR may also be the directory
of one node, such as /etc/ottla.`

// initCommand holds the options and state of `ottla init`.
type initCommand struct {
	command.Host
	dir        string
	hosts, set []string
	options    planOptions
	profile    string
	add, renew bool

	replace, remove       string // a node
	addNames, removeNames []string
	resetPassword         bool
	denyRemoved, offline  bool
	caStage               string // of --replace-ca, for which hosts has files

	plan            clusterPlan
	adminPassword   string // "" unless the cluster is new
	scraperPassword string // likewise
	authority       certificates
	files           []nodeFile  // read only by the runs that need them
	change          *hostChange // nil without --replace and --remove
	readdressed     []int       // the nodes whose files the change has edited

	beforeGrowth *clusterPlan // nil unless --add gives the cluster three controllers
}

// NewInit returns `ottla init`.
func NewInit(h command.Host) *cobra.Command {
	c := &initCommand{Host: h}
	cmd := &cobra.Command{
		Use:   "init DIR [HOST...]",
		Short: "Prepare a production cluster with TLS, passwords, ACLs and backups",
		Long:  initLong,
		Example: `  ottla init prod n1.example.com n2.example.com n3.example.com --backup s3://backups/prod
  ottla init trial localhost localhost localhost
  ottla init prod --add n4.example.com
  ottla init prod --renew
  ottla init prod --replace n2.example.com n5.example.com
  ottla init prod --remove n4.example.com
  ottla init prod --add-name kafka.example.com
  ottla init prod --replace-ca trust shop.properties
  ottla init prod --reset-password`,
		Args: command.Arguments(1, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c.dir = args[0]
			for _, list := range args[1:] {
				c.hosts = append(c.hosts, strings.Split(list, ",")...)
			}
			return c.run(cmd.Context())
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&c.options.Store, "backup", "",
		"back up every 15 minutes to this `store`: an s3://, gs:// or abfss:// URL, or a directory that all nodes share")
	flags.StringVar(&c.options.DataDir, "data-dir", "",
		"log `directory`, absolute or within each node's directory (default "+packageDataDir+"; for localhost, data)")
	flags.StringArrayVar(&c.set, "set", nil, "a further property of all nodes, as `key=value` (may be repeated)")
	flags.StringVar(&c.profile, "profile", "", "`name` of the administrator's profile (default: that of DIR)")
	flags.BoolVar(&c.add, "add", false, "add a broker for each HOST to the cluster in DIR")
	flags.BoolVar(&c.renew, "renew", false, "replace the certificates of all nodes")
	flags.StringVar(&c.replace, "replace", "", "move this `node` to HOST, with its ID and your edits")
	flags.StringVar(&c.remove, "remove", "", "remove this `node`, which must not be a controller, from DIR")
	flags.BoolVar(&c.denyRemoved, "deny-removed", false,
		"deny the removed and replaced hosts in the running cluster, and each further HOST that has left it")
	flags.BoolVar(&c.offline, "offline", false, "change only the files, without contacting the running cluster")
	flags.StringVar(&c.caStage, "replace-ca", "", "take this `stage` in replacing the CA: trust, issue or drop")
	flags.StringSliceVar(&c.addNames, "add-name", nil,
		"add a DNS `name` or IP address to the certificate of each HOST, or of all nodes (may be repeated)")
	flags.StringSliceVar(&c.removeNames, "remove-name", nil, "remove a `name` that --add-name has added")
	flags.BoolVar(&c.resetPassword, "reset-password", false, "give admin a new password in the running cluster")
	flags.IntVar(&c.authority.days, "days", leafDays, "validity period of the nodes' certificates, in days")
	return cmd
}

// run makes all checks before it writes the first file.
func (c *initCommand) run(ctx context.Context) error {
	if err := c.parseOptions(); err != nil {
		return err
	}
	exists, err := c.readPlan()
	switch {
	case err != nil:
	case exists:
		err = c.extendPlan()
	case c.resetPassword && !command.IsMissing(c.path(serverFile)):
		return c.resetOnNode(ctx)
	default:
		err = c.newPlan()
	}
	if err != nil {
		return err
	}
	if c.caStage != "" {
		return c.replaceCA(ctx)
	}
	c.plan.Profile = cmp.Or(c.profile, c.plan.Profile)
	if err := c.checkProfile(); err != nil {
		return err
	}
	var created []plannedNode
	if c.resetPassword {
		err = c.resetInCluster(ctx)
	} else {
		created, err = c.writeFiles(ctx)
	}
	if err != nil {
		return err
	}
	if err := c.denyInCluster(ctx); err != nil {
		return err
	}
	isDefault, err := c.saveProfile()
	if err != nil {
		return fmt.Errorf("the files are complete, but the profile is not saved: %w", err)
	}
	c.printNextSteps(created, isDefault)
	return nil
}

func (c *initCommand) parseOptions() error {
	if c.dir == "" {
		return command.UsageErrorf("the name of the directory is empty")
	}
	if err := c.checkAction(); err != nil {
		return err
	}
	c.authority.dir = c.dir
	c.authority.replacement = c.stageCommand(stageTrust)
	if c.options.DataDir != "" {
		c.options.DataDir = filepath.Clean(c.options.DataDir)
	}
	if c.options.DataDir == "." || strings.Contains(c.options.DataDir, ",") {
		return command.UsageErrorf("invalid --data-dir: expected one directory that holds nothing else")
	}
	c.options.Set = map[string]string{}
	for i, pair := range c.set {
		key, value, ok := strings.Cut(pair, "=")
		switch {
		case !ok || !regexp.MustCompile(`^[\w.-]+$`).MatchString(key):
			return command.UsageErrorf("invalid --set (number %d): expected key=value", i+1)
		case slices.Contains([]string{"node.id", "process.roles", "listeners", "advertised.listeners"}, key):
			return command.UsageErrorf(
				"--set applies to all nodes, but %s differs between them; edit a node's file instead", key)
		case key == "super.users": // without the nodes, the cluster would not start
			value = plannedSuperUsers + ";" + value
		case key == string(config.OttlaMetricsUsers):
			value = "User:" + scraper + ";" + value
		}
		c.options.Set[key] = value
	}
	return cmp.Or(c.authority.checkDays(), c.parseStore())
}

func (c *initCommand) renames() bool { return len(c.addNames)+len(c.removeNames) > 0 }

// checkAction allows one of the flags that give the HOST arguments a meaning.
func (c *initCommand) checkAction() error {
	actions := []bool{c.add, c.replace != "", c.remove != "", c.renames(), c.resetPassword, c.denyRemoved}
	switch {
	case !slices.Contains([]string{"", stageTrust, stageIssue, stageDrop}, c.caStage):
		return command.UsageErrorf("invalid --replace-ca %s: expected trust, issue or drop", c.caStage)
	case c.caStage != "" && (c.renew || slices.Contains(actions, true)):
		return command.UsageErrorf("--replace-ca cannot be combined with another change")
	case len(slices.DeleteFunc(actions, func(isGiven bool) bool { return !isGiven })) > 1:
		return command.UsageErrorf(
			"use only one of --add, --replace, --remove, --add-name, --reset-password and --deny-removed at a time")
	case c.resetPassword && (c.renew || len(c.hosts) > 0):
		return command.UsageErrorf("--reset-password takes neither a host nor --renew")
	}
	return nil
}

// StoreURL turns the path of a directory into its URL, and returns any other store as it is.
func StoreURL(store string) string {
	dir, err := filepath.Abs(store)
	if err != nil || strings.Contains(store, ":") {
		return store
	}
	return (&url.URL{Scheme: "file", Path: dir}).String()
}

func (c *initCommand) parseStore() error {
	if c.options.Store == "" {
		return nil
	}
	c.options.Store = StoreURL(c.options.Store)
	if _, err := objstore.ParseLocation(objstore.Location{URL: c.options.Store}); err != nil {
		return command.UsageErrorf("--backup: %w", err)
	}
	return nil
}

func (c *initCommand) newPlan() error {
	if !command.IsMissing(c.path(serverFile)) && !command.IsMissing(c.path("..", planFile)) {
		return command.UsageErrorf("%s is the directory of one node; specify the cluster's, %s", c.dir, c.path(".."))
	}
	if len(c.hosts) == 0 || c.add || c.renew || c.denies() || len(c.removeNames) > 0 || c.caStage != "" {
		return command.UsageErrorf("%s has no cluster; prepare one with `ottla init DIR HOST1 HOST2 HOST3`", c.dir)
	}
	nodes, err := firstNodes(c.hosts)
	if err != nil {
		return err
	}
	dir, err := filepath.Abs(c.dir)
	if err != nil {
		return err
	}
	c.adminPassword = rand.Text()
	c.scraperPassword = rand.Text()
	c.plan = clusterPlan{
		Version:           planVersion,
		Profile:           filepath.Base(dir),
		Nodes:             nodes,
		planOptions:       c.options,
		AdminCredential:   saltedCredential(administrator, c.adminPassword),
		ScraperCredential: scraperCredential(c.scraperPassword),
		BackupKey:         rand.Text(),
		Roles:             true,
	}
	if err := c.plan.rename(nil, c.addNames, nil); err != nil {
		return err
	}
	if strings.HasPrefix(c.plan.Store, "file:") && !c.plan.isLocal() && len(nodes) > 1 {
		c.Warn("backups work only if all nodes share %s, as with NFS", c.plan.Store)
	}
	return cmp.Or(c.checkEmpty(), c.checkProperties())
}

// saltedCredential returns an entry of ottla.initial.users that does not contain the password.
func saltedCredential(user, password string) string {
	salt := sasl.NewSalt()
	salted := sasl.SaltedPassword(config.ScramSHA512, password, salt, sasl.MinIterations)
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("%s=[name=%s,iterations=%d,salt=%s,saltedpassword=%s]",
		config.ScramSHA512, user, sasl.MinIterations, encode(salt), encode(salted))
}

// checkProperties finds a mistake in --set now, and not after the files have been copied to the nodes.
func (c *initCommand) checkProperties() error {
	props, err := config.ParseProperties(c.plan.nodeProperties(c.plan.Nodes[0]))
	if err != nil {
		return err
	}
	if slices.ContainsFunc(c.set, config.HasReference) {
		return nil // only a node has the variable or the file
	}
	s, warnings, err := config.Load(props)
	if err == nil {
		err = s.CheckOpenings()
	}
	for _, w := range warnings {
		if _, isOwn := c.options.Set[w.Subject]; isOwn && w.Level != finding.Note {
			c.Warn("%s", w.String())
		}
	}
	if err != nil {
		return command.UsageErrorf("the nodes would not start: %w", err)
	}
	return nil
}

// extendPlan applies the command line to a cluster that may be running, so it cannot change the options.
func (c *initCommand) extendPlan() (err error) {
	given := c.options
	changesOptions := given.Store != "" && given.Store != c.plan.Store ||
		given.DataDir != "" && given.DataDir != c.plan.DataDir ||
		len(given.Set) > 0 && !maps.Equal(given.Set, c.plan.Set)
	const startOver = "If its nodes have never run, delete the directory to start over"
	switch {
	case changesOptions:
		return fmt.Errorf(
			"%s was prepared with another --backup, --data-dir or --set, and its files are never replaced\n"+
				"Edit the nodes' files, or use `ottla config set cluster`. %s", c.dir, startOver)
	case c.caStage != "":
		return nil
	case c.add && len(c.hosts) == 0:
		return command.UsageErrorf("--add needs the host of the new node")
	case c.add:
		if c.files, err = c.readNodeFiles(); err == nil { // before the plan lists a node that cannot get the edits
			err = c.plan.add(c.hosts)
		}
		if err == nil {
			c.growQuorum()
		}
		return err
	case c.replace+c.remove != "":
		if c.files, err = c.readNodeFiles(); err != nil {
			return err
		}
		return c.changeHost()
	case c.denyRemoved:
		return c.denyHosts()
	case c.renames():
		return c.plan.rename(c.hosts, c.addNames, c.removeNames)
	}
	named, err := withNodes(nil, c.hosts, 1)
	for _, n := range named {
		isSame := func(known plannedNode) bool { return known.address(clientPort) == n.address(clientPort) }
		if !slices.ContainsFunc(c.plan.Nodes, isSame) {
			return fmt.Errorf("%s already has a cluster, with nodes at %s\nTo add a node, use --add %s. %s",
				c.dir, c.plan.addresses("", clientPort), n.address(clientPort), startOver)
		}
	}
	return err
}

func (c *initCommand) printNextSteps(created []plannedNode, isDefault bool) {
	switch {
	case len(c.removeNames) > 0:
		fmt.Fprintf(c.Out, "\nReplace %s on each node that runs from a copy. Then restart the nodes one at a time, "+
			"because a running node rejects a certificate with fewer names.\n", keystoreFile)
	case c.renew, c.renames() && c.adminPassword == "":
		fmt.Fprintf(c.Out, "\nReplace %s on each node that runs from a copy. Nodes load it without a restart.\n",
			keystoreFile)
	}
	switch {
	case c.replace != "":
		c.printReplacement()
	case c.remove != "":
		c.printRemoval()
	case len(created) > 0:
		c.printStart(created, isDefault)
	}
	if c.beforeGrowth != nil {
		c.printGrowth()
	}
}

func (c *initCommand) printStart(created []plannedNode, isDefault bool) {
	if c.add {
		fmt.Fprintf(c.Out, "\nEdits that were made only on the hosts are not in %s. `%s cluster health` reports "+
			"the important differences.\n", c.dir, c.Name())
	}
	if c.plan.isLocal() {
		fmt.Fprint(c.Out, "\nStart each node in its own terminal:\n\n")
		for _, n := range created {
			fmt.Fprintf(c.Out, "  %s serve %s\n", c.Name(), human.ShellWord(c.path(n.name(), serverFile)))
		}
	} else {
		fmt.Fprintf(c.Out,
			"\nCopy each node's directory to its machine, and start it there with `ottla serve %[1]s/%[2]s`.\n"+
				"With the Debian package, run this instead:\n\n"+
				"  sudo install -m 0640 -g ottla %[1]s/* /etc/ottla/ && sudo systemctl enable --now ottla\n",
			created[0].name(), serverFile)
	}
	fmt.Fprint(c.Out, "\nThen check the cluster:\n\n")
	for _, name := range []string{
		command.ServersEnv, command.ConfigEnv, command.ProfileEnv, serviceaddr.RegistryURLEnv,
		serviceaddr.ConnectURLEnv,
	} {
		if os.Getenv(name) != "" { // it would override the profile
			fmt.Fprintf(c.Out, "  unset %s\n", name)
		}
	}
	if !isDefault {
		fmt.Fprintf(c.Out, "  %s profile use %s\n", c.Name(), human.ShellWord(c.plan.Profile))
	}
	fmt.Fprintf(c.Out, "  %s cluster health\n", c.Name())
	fmt.Fprintf(c.Out, "\nThe console will be at https://%s/\n", created[0].address(httpPort))
}
