package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/aclcheck"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/userdelete"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/sasl"
)

const appCreateLong = `Creates the SCRAM user NAME with a random password, gives it the ACLs for its topics and groups,
and prints its client settings. They include the CA certificate and the schema registry.
The password cannot be shown again.

The format properties is for Java, Kafka's tools and --command-config. The format json has the
names of librdkafka, for Python, Go and other languages. The format librdkafka is for kcat -F. It
has no group or registry, and puts the CA certificate into a second file, FILE.ca.pem.

For an application of the Go package streams, pass its Config.ID to --streams, its inputs and
global tables to --consume, and its outputs and dead letter topic to --produce. Pass its
internal topics to --internal-topics: ID-NAME-changelog for each store that Builder.Describe lists,
and ID-NAME-repartition for each repartition topic. The user can then run and reset the application.
If the application is denied another topic, as after a change, add it with --keep-password.

A name that ends in * is a prefix. A user may read the schemas of its topics, and a producer may
register them. Topics are not created. To take rights away, use "ottla acl remove" and
"ottla user delete".`

// appCommand holds the options of `ottla app create`.
type appCommand struct {
	command.Host
	cluster *command.Cluster
	name    string
	rights  appRights

	file, format, registry                string
	newPassword, keepPassword, disconnect bool
	yes                                   bool
}

func newApp(h command.Host) *cobra.Command {
	c := new(command.Cluster)
	cmd := command.Group(&cobra.Command{
		Use:   "app",
		Short: "Create the login, ACLs and client settings of an application",
	})
	c.AddFlags(cmd)
	cmd.AddCommand(newAppCreate(&appCommand{Host: h, cluster: c}))
	return cmd
}

func newAppCreate(c *appCommand) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create an application's user and ACLs, and print its client settings",
		Long:  appCreateLong,
		Example: `  ottla app create shop --produce orders --file shop.properties
  ottla app create billing --consume orders --produce 'invoices.*' --format json
  ottla app create turnover --streams turnover --consume orders --produce totals,rejected \
    --internal-topics turnover-totals-changelog
  ottla app create shop --consume payments --keep-password`,
		Args: command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c.name = args[0]
			bindings, err := c.rights.bindings(c.name)
			if err := cmp.Or(err, c.checkOptions(len(bindings) > 0)); err != nil {
				return err
			}
			return c.cluster.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
				return c.run(ctx, a, bindings)
			})
		},
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&c.rights.produce, "produce", nil, "`topics` that the application writes")
	flags.StringSliceVar(&c.rights.consume, "consume", nil, "`topics` that it reads")
	flags.StringSliceVar(&c.rights.groups, "group", nil, "`groups` that it joins (default: NAME, with --consume)")
	flags.StringSliceVar(&c.rights.transactionalIDs, "transactional-id", nil, "transactional `IDs` that it uses")
	flags.StringSliceVar(&c.rights.streams, "streams", nil,
		"`IDs` of the stream processing applications that it runs and resets")
	flags.StringSliceVar(&c.rights.internalTopics, "internal-topics", nil,
		"with --streams, the internal `topics` that it may create, write and delete, or "+noInternalTopics)
	flags.StringVar(&c.file, "file", "",
		"write the settings to a `file` that only you can read, instead of printing them")
	flags.StringVar(&c.format, "format", "",
		"`format` of the settings: properties, librdkafka (for kcat), or json as for a --file NAME.json")
	flags.StringVar(&c.registry, "registry", "",
		"`URL` of the schema registry (default: the profile's or the cluster's; environment: "+
			serviceaddr.RegistryURLEnv+
			")")
	flags.BoolVar(&c.newPassword, "new-password", false, "replace the password of an existing user, also in its --file")
	flags.BoolVar(&c.disconnect, "disconnect", false, "with --new-password, "+disconnectUsage)
	flags.BoolVar(&c.keepPassword, "keep-password", false, "only add ACLs to an existing user")
	flags.BoolVar(&c.yes, "yes", false, accessYesUsage)
	return cmd
}

func (c *appCommand) checkOptions(hasRights bool) error {
	switch {
	case !regexp.MustCompile(`^\w[\w.@-]*$`).MatchString(c.name):
		return command.UsageErrorf("invalid name %q: expected letters, digits and . _ - @", c.name)
	case !slices.Contains([]string{"", "properties", "json", "librdkafka"}, c.format):
		return command.UsageErrorf("invalid --format %q: expected properties, json or librdkafka", c.format)
	case c.keepPassword && (c.newPassword || c.file+c.format != ""):
		return command.UsageErrorf(
			"--keep-password writes no settings, so it excludes --file, --format and --new-password")
	case c.disconnect && !c.newPassword:
		return command.UsageErrorf("--disconnect needs --new-password, or the application would connect again")
	case !hasRights && !c.newPassword:
		return command.UsageErrorf("the application would have no rights: specify --produce TOPIC or --consume TOPIC")
	}
	return nil
}

// run sets the password last, so that the same command can be repeated after any earlier failure.
func (c *appCommand) run(ctx context.Context, a *admin.Client, bindings []acl.Binding) error {
	existing, err := a.ListCredentials(ctx, c.name)
	switch changesUser := c.keepPassword || c.newPassword; {
	case err != nil:
		return fmt.Errorf("looking up user %s: %w", c.name, err)
	case len(existing) > 0 && !changesUser:
		return fmt.Errorf("user %s already exists; use --keep-password to add ACLs, or --new-password for new "+
			"settings, after which the old ones cannot log in", c.name)
	case len(existing) == 0 && changesUser:
		return fmt.Errorf("user %s does not exist; create it without --keep-password and --new-password%s",
			c.name, aclcheck.ReadLogins(ctx, a).SimilarUser(c.name))
	}
	if err := userdelete.CheckNew(ctx, a, c.name, bindings); err != nil { // an existing user has no leftovers
		return err
	}
	change := aclcheck.Change{Added: bindings, NewUsers: []string{c.name}, CommasAreMeant: true}
	state := aclcheck.Read(ctx, a, change)
	if err := state.Refusal(change); err != nil {
		return err
	}
	if err := c.ConfirmFindings(ctx, aclcheck.Check(change, state), c.yes); err != nil {
		return err
	}
	stored := state.ACLs // they only add warnings and a default
	if err := c.checkStreams(ctx, a, stored); err != nil {
		return err
	}
	stored = slices.DeleteFunc(stored, func(b acl.Binding) bool { return b.Principal != "User:"+c.name })
	if len(existing) == 0 {
		c.warnOfLeftovers(stored, bindings)
	} else if !c.rights.namesGroups() && slices.ContainsFunc(stored, allowsGroup) {
		bindings = slices.DeleteFunc(bindings, allowsGroup) // the application needs no default group
	}
	if c.keepPassword {
		return c.grant(ctx, a, bindings)
	}
	settings, err := c.settings(ctx, slices.Concat(bindings, stored))
	if err != nil {
		return err
	}
	content, err := c.content(settings)
	if err != nil {
		return err
	}
	return c.deliver(content, func() error {
		if err := c.grant(ctx, a, bindings); err != nil {
			return err
		}
		return c.setPassword(ctx, a, settings, existing)
	})
}

// warnOfLeftovers names the ACLs that a new user's name already has, and that no deleted user is known to have had.
func (c *appCommand) warnOfLeftovers(stored, wanted []acl.Binding) {
	for _, b := range stored {
		if role, isMembership := b.MemberOf(); isMembership {
			c.Warn("an older membership in role %s also applies, until `ottla role remove` deletes it", role)
		} else if !slices.Contains(wanted, b) {
			c.Warn("an older ACL also applies, until `ottla acl remove` deletes it: %s", b.String())
		}
	}
}

func (c *appCommand) grant(ctx context.Context, a *admin.Client, bindings []acl.Binding) error {
	if len(bindings) == 0 {
		return nil
	}
	created, err := a.CreateACLs(ctx, bindings)
	for _, b := range created {
		fmt.Fprintln(c.Err, b.String())
	}
	if errors.Is(err, admin.ErrNoAuthorizer) {
		c.Warn("%s may do everything, because %v", c.name, err)
		return nil
	}
	return err
}

// setPassword also replaces the user's credentials for other mechanisms, which would still accept the old password.
func (c *appCommand) setPassword(
	ctx context.Context, a *admin.Client, s command.ClientSettings, all []admin.Credential,
) error {
	own := admin.Credential{User: c.name, Mechanism: s.Mechanism, Iterations: sasl.MinIterations}
	if i := slices.IndexFunc(all, func(old admin.Credential) bool { return old.Mechanism == s.Mechanism }); i >= 0 {
		own = all[i]
	}
	change := passwordChange{
		credentials: []admin.Credential{own},
		password:    s.Password,
		replaces:    len(all) > 0,
		disconnect:  c.disconnect,
	}
	change.addOthers(all)
	return change.apply(ctx, c.Host, a)
}

// settings sends the application to the listener that this command uses.
func (c *appCommand) settings(ctx context.Context, bindings []acl.Binding) (command.ClientSettings, error) {
	own := c.cluster.Resolved().Props
	s := command.ClientSettings{
		Servers:   c.cluster.Servers,
		Protocol:  securityProtocol(own),
		Mechanism: strings.ToUpper(own["sasl.mechanism"]),
		User:      c.name,
		Password:  rand.Text(),
	}
	if !config.UsesSASL(s.Protocol) {
		return s, fmt.Errorf("%s is a listener with %s, which takes no passwords: connect to a SASL listener. "+
			"`ottla init` prepares such a cluster, and `ottla tls init DIR --client NAME` issues a client certificate",
			s.Servers, s.Protocol)
	}
	if login, err := config.ParseJAAS(own["sasl.jaas.config"]); err == nil && login.Options["username"] == c.name {
		return s, fmt.Errorf("this command logs in as %s; give the application a user of its own", c.name)
	}
	if sasl.ScramNumber(s.Mechanism) == 0 {
		s.Mechanism = config.ScramSHA512
		c.Warn("the settings work only if %s is in sasl.enabled.mechanisms of the listener", s.Mechanism)
	}
	var hasTrust bool
	if s.CA, hasTrust = trustedPEM(own); !hasTrust {
		c.Warn("the settings lack the CA, because your truststore is not a PEM file; add it to them")
	}
	s.Group = groupIn(bindings, c.name)
	s.Registry = c.registryURLs(ctx)
	return s, nil
}

// registryURLs leaves out the administrator's credentials, and any URL that would expose the password.
func (c *appCommand) registryURLs(ctx context.Context) string {
	registry := c.cluster.Endpoint(c.registry, serviceaddr.RegistryURLEnv)
	found := registry.NamedURLs()
	if len(found) == 0 {
		found = registry.Locate(ctx, "registry").URLs
	}
	var usable []string
	for _, address := range found {
		u, err := url.Parse(address)
		if err == nil && (u.Scheme == "https" || u.Scheme == "http" && admin.IsLoopback(u.Hostname())) {
			u.User = nil
			usable = append(usable, u.String())
		}
	}
	if len(usable) == 0 {
		c.Warn("the settings have no schema registry, because none with an https:// URL is known; --registry names one")
	}
	return strings.Join(usable, ",")
}
