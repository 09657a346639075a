package servecmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/sasl"
)

// The administrator's password is lost, or the user admin was deleted. The nodes are super users too, and log in to
// each other with certificates. So --reset-password connects to the nodes' listener with a node's certificate, and sets
// a password with Kafka's usual request. That opens no new way in: it needs a node's private key or the CA's.

const resetTimeout = 15 * time.Second

// A passwordReset has what is needed to replace the administrator's password.
type passwordReset struct {
	keystore, truststore string // paths of PEM files
	internal, clients    string // lists of addresses
	file                 string // gets the new client settings
}

// resetInCluster resets the password with the directory of a cluster.
func (c *initCommand) resetInCluster(ctx context.Context) error {
	r := passwordReset{
		keystore: c.path(c.plan.Nodes[0].name(), keystoreFile), truststore: c.path(caFile),
		internal: c.plan.addresses("", internalPort), clients: c.plan.addresses("", clientPort),
		file: c.path(adminFile),
	}
	if !command.IsMissing(c.path(caKeyFile)) { // the directory's copy of a node's certificate may be gone or expired
		r.keystore = c.path("reset.pem")
		c.authority.days = 1
		certificate, err := c.issue(c.plan.Nodes[0])
		if err == nil {
			err = create(r.keystore, certificate, 0o600, true)
		}
		if err != nil {
			return err
		}
		defer func() { _ = os.Remove(r.keystore) }() // the CA key beside it is worth more
	}
	password, err := c.reset(ctx, r)
	if err != nil {
		return err
	}
	return c.recordCredential(saltedCredential(administrator, password))
}

// recordCredential replaces the initial password, which would return if the nodes started with empty disks.
func (c *initCommand) recordCredential(credential string) (err error) {
	if c.files, err = c.readNodeFiles(); err != nil {
		return err
	}
	key := string(config.OttlaInitialUsers)
	for _, f := range c.files {
		if !strings.Contains(f.props[key], c.plan.AdminCredential) {
			continue
		}
		changes := propertyChanges{key: new(strings.Replace(f.props[key], c.plan.AdminCredential, credential, 1))}
		path := c.path(f.node.name(), serverFile)
		text, err := changes.apply(f.text, "")
		if err == nil {
			err = create(path, text, 0o600, true)
		}
		if err != nil {
			return fmt.Errorf("the password is replaced, but %s still has the old one in %s: %w", path, key, err)
		}
	}
	c.plan.AdminCredential = credential
	return c.writePlan()
}

// resetOnNode resets the password with the directory of one node, such as /etc/ottla. The new settings go to the
// working directory, because the node's user can read the node's.
func (c *initCommand) resetOnNode(ctx context.Context) error {
	path := c.path(serverFile)
	f, err := readNodeFile(path)
	if err == nil {
		err = anchorPaths(f.props, path)
	}
	if err != nil {
		return err
	}
	r := passwordReset{
		keystore: f.props["ssl.keystore.location"], truststore: f.props["ssl.truststore.location"],
		internal: advertisedAt(f.props, "INTERNAL"), clients: advertisedAt(f.props, "CLIENT"),
		file: adminFile,
	}
	if slices.Contains([]string{r.keystore, r.truststore, r.internal, r.clients}, "") {
		return fmt.Errorf("%s is not from ottla init: it lacks the keystore, the truststore, or the advertised "+
			"listeners CLIENT and INTERNAL", path)
	}
	if !command.IsMissing(r.file) {
		return fmt.Errorf("%s exists in the working directory; move it away, or run the command elsewhere", r.file)
	}
	if _, err := c.reset(ctx, r); err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "Use it with --command-config, or put it into the cluster's directory and run `%s init DIR`.\n",
		c.Name())
	return nil
}

func advertisedAt(props map[string]string, listener string) string {
	for item := range strings.SplitSeq(props[string(config.AdvertisedListeners)], ",") {
		if address, ok := strings.CutPrefix(strings.TrimSpace(item), listener+"://"); ok {
			return address
		}
	}
	return ""
}

// reset stores the new password in a second file before it tells the cluster, so that no failure leaves the
// administrator without the valid password.
func (c *initCommand) reset(ctx context.Context, r passwordReset) (password string, _ error) {
	ca, err := os.ReadFile(r.truststore)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(r.keystore); err != nil {
		return "", fmt.Errorf("--reset-password needs the CA key or a node's certificate: %w", err)
	}
	password = rand.Text()
	pending := r.file + ".pending"
	if err := create(pending, adminSettings(r.clients, password, ca), 0o600, true); err != nil {
		return "", err
	}
	isSent := false
	cluster := &command.Cluster{Servers: r.internal, Timeout: resetTimeout, Overrides: []string{
		"security.protocol=SSL",
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + r.keystore,
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + r.truststore,
	}}
	err = cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		if _, err := a.ListCredentials(ctx); err != nil { // fails without a connection or the rights
			return err
		}
		isSent = true
		return a.SetPassword(ctx, admin.Credential{
			User: administrator, Mechanism: config.ScramSHA512, Iterations: sasl.MinIterations,
		}, password)
	})
	switch {
	case err != nil && isSent:
		return "", fmt.Errorf("%w\nIf the cluster has stored the new password nevertheless, it is in %s", err, pending)
	case err != nil:
		err = fmt.Errorf("the password is unchanged: %w\nThe cluster must be running, and this machine must reach "+
			"the nodes' internal port. On a node, run `%s init /etc/ottla --reset-password`", err, c.Name())
		return "", errors.Join(err, os.Remove(pending))
	}
	if err := os.Rename(pending, r.file); err != nil {
		return "", fmt.Errorf("the new password is in %s: %w", pending, err)
	}
	fmt.Fprintf(c.Out, "%s: the new password of %s; open connections with the old password stay open\n",
		filepath.Clean(r.file), administrator)
	return password, nil
}
