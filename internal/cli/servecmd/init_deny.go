package servecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/retry"
)

// A host leaves the cluster, and its disk still has two logins of super users: the node's certificate, and the salted
// password of admin in ottla.initial.users, which is all that SCRAM asks of a client. This file denies the certificate,
// and stores the same password with a new salt. The nodes' files get the denial too, so that a node obeys it before it
// has the cluster's metadata.

const deniedKey = string(config.OttlaSSLDeniedCertificates)

func (c *initCommand) denies() bool { return c.replace+c.remove != "" || c.denyRemoved }

func (p *clusterPlan) deny(d config.Denial) { p.Denied = append(slices.Clone(p.Denied), d.String()) }

// isNamed reports whether the certificate of a node other than one has a name.
func (p *clusterPlan) isNamed(host string, except int) bool {
	return slices.ContainsFunc(p.Nodes, func(n plannedNode) bool {
		return n.ID != except && slices.Contains(p.certificateNames(n), host)
	})
}

// denyOldHost adds the certificates of the changed node to the plan's denials. After --renew, the host has valid
// certificates that the directory lacks, so they are denied by the host's name.
func (c *initCommand) denyOldHost() {
	old := c.change.node
	keystore, _ := os.ReadFile(c.path(old.name(), keystoreFile)) // it may have been moved to the host
	if d, err := cert.DenyKeystore(keystore); err == nil {
		c.plan.deny(d)
	}
	if !c.plan.isNamed(old.Host, old.ID) {
		c.plan.deny(cert.DenyHost(old.Host, time.Now()))
	}
}

// denyHosts adds the HOST arguments of --deny-removed, which were removed without a denial, to the plan's denials.
func (c *initCommand) denyHosts() error {
	hosts, err := parseNames(c.hosts)
	if err != nil {
		return err
	}
	for _, host := range hosts {
		if c.plan.isNamed(host, 0) {
			return command.UsageErrorf("%s is in the certificate of a node; use --remove or --replace", host)
		}
		c.plan.deny(cert.DenyHost(host, time.Now()))
	}
	if len(c.plan.Denied) == 0 {
		return command.UsageErrorf("%s lists no denied host; specify each HOST that has left the cluster", c.dir)
	}
	return nil
}

// denyInFiles adds the plan's denials to those in each node's file.
func (c *initCommand) denyInFiles() error {
	files, err := c.readNodeFiles()
	if err != nil {
		return err
	}
	for _, f := range files {
		entries := strings.FieldsFunc(f.props[deniedKey], func(r rune) bool { return r == ',' || r == ' ' })
		for _, entry := range c.plan.Denied {
			if !slices.Contains(entries, entry) {
				entries = append(entries, entry)
			}
		}
		path := c.path(f.node.name(), serverFile)
		changes := propertyChanges{deniedKey: new(strings.Join(entries, ","))}
		text, err := changes.apply(f.text, "The certificates of hosts that have left the cluster, and replaced CAs.")
		if err == nil {
			err = create(path, text, 0o600, true)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// denyInCluster fails only for --deny-removed. The other flags have changed the files, and print what is left to do.
func (c *initCommand) denyInCluster(ctx context.Context) error {
	if !c.denies() {
		return nil
	}
	var password string
	err := errors.New("this run is --offline")
	if !c.offline {
		password, err = c.sendDenials(ctx)
	}
	switch {
	case err == nil:
		fmt.Fprintln(c.Out, "The running cluster denies the hosts that have left it.")
		return c.recordCredential(saltedCredential(administrator, password))
	case c.change != nil:
		c.change.pending = err
	case !c.offline:
		return fmt.Errorf("the hosts that have left are still super users, because %w", err)
	}
	return nil
}

// sendDenials returns the administrator's password, which the cluster then stores with a new salt.
func (c *initCommand) sendDenials(ctx context.Context) (password string, _ error) {
	cluster := c.cluster()
	if len(c.plan.Denied) == 0 {
		return "", fmt.Errorf("%s lacks its certificate, whose serial number belongs in %s", c.dir, deniedKey)
	}
	var obstacle error
	err := cluster.WithState(ctx, func(ctx context.Context, a *admin.Client, s *admin.Cluster) error {
		if obstacle = c.checkStopped(s); obstacle != nil {
			return nil
		}
		login, err := config.ParseJAAS(cluster.Resolved().Props["sasl.jaas.config"])
		if err != nil || login.Options["username"] != administrator {
			return fmt.Errorf("%s has no password of %s; get one with --reset-password", cluster.Config, administrator)
		}
		password = login.Options["password"]
		step, cancel := a.Step(ctx)
		defer cancel()
		if err := appendDenials(step, a, c.plan.Denied); err != nil {
			return err
		}
		if obstacle = awaitDenials(step, a, s, c.plan.Denied); obstacle != nil {
			return nil
		}
		return a.SetPassword(ctx, admin.Credential{
			User: administrator, Mechanism: config.ScramSHA512, Iterations: sasl.MinIterations,
		}, password)
	})
	if err != nil {
		return "", fmt.Errorf("a request to the cluster has failed (%w)", err)
	}
	return password, obstacle
}

// cluster returns the administrator's connection.
func (c *initCommand) cluster() *command.Cluster {
	return &command.Cluster{
		Servers: c.plan.addresses("", clientPort), Config: c.path(adminFile), ConfigDir: c.dir, Timeout: resetTimeout,
	}
}

func appendDenials(ctx context.Context, a *admin.Client, entries []string) error {
	all := admin.Resource{Type: kmsg.ConfigResourceTypeBroker}
	denials := kadm.AlterConfig{Op: kadm.AppendConfig, Name: deniedKey, Value: new(strings.Join(entries, ","))}
	return admin.AlterConfigsOf(ctx, a.Kafka(), admin.AlterOptions{}, all, denials)
}

// checkStopped keeps --remove and --replace from cutting off a node whose replicas the cluster may still need. That
// includes the node of an earlier run, because all of the plan's denials are sent.
func (c *initCommand) checkStopped(s *admin.Cluster) error {
	if c.change == nil {
		return nil
	}
	for _, b := range s.Brokers {
		stays := slices.ContainsFunc(c.plan.Nodes, func(n plannedNode) bool {
			return n.ID == int(b.ID) && n.ID != c.change.node.ID && b.Address == fmt.Sprint(n.Host, ":", n.Port)
		})
		if b.State == "live" && !stays {
			return fmt.Errorf("node %d still runs at %s", b.ID, b.Address)
		}
	}
	return nil
}

// awaitDenials waits until each live broker has the last of the entries.
func awaitDenials(ctx context.Context, a *admin.Client, s *admin.Cluster, entries []string) error {
	hasLast := func(e admin.ConfigEntry) bool {
		return e.Name == deniedKey && e.Value != nil && strings.Contains(*e.Value, entries[len(entries)-1])
	}
	for _, b := range s.Brokers {
		if b.State != "live" {
			continue
		}
		// The requests report the end of ctx.
		for range retry.Every(50 * time.Millisecond).Loop(context.WithoutCancel(ctx)) {
			configs, err := admin.ConfigsOf(ctx, a.Kafka(), admin.ConfigQuery{}, admin.BrokerResource(b.ID))
			if err != nil {
				return fmt.Errorf("node %d has not confirmed the denial (%w)", b.ID, err)
			}
			if slices.ContainsFunc(configs.Entries, hasLast) {
				break
			}
		}
	}
	return nil
}
