package servecmd

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
)

// Default validity periods of certificates.
const (
	caValidity = 10 * 365 * 24 * time.Hour
	leafDays   = 365
)

// caName is the common name of a generated CA.
const caName = "Ottla private CA"

// NewTLS returns `ottla tls`.
func NewTLS(h command.Host) *cobra.Command {
	cmd := command.Group(&cobra.Command{
		Use:   "tls",
		Short: "Generate TLS certificates and configuration for a cluster",
	})
	cmd.AddCommand(newTLSInit(h))
	return cmd
}

const tlsInitLong = `Creates a private certificate authority (CA) in DIR: ca.pem and ca.key. For each node it
creates NAME.pem, which holds the private key and a certificate chain valid for the node's
hosts. Each client gets the same without hosts. The subject of each certificate is CN=NAME.

With a new CA, the nodes form a new cluster that uses mutual TLS and ACLs. Each node gets a
NAME.properties for "ottla serve", with ports 9092 and 9093 on the node's first host. The
client admin is a super user. Each client gets a NAME.properties that works as
--command-config for ottla and for Kafka's own tools. The directory prometheus has a scrape
configuration, with a certificate that may read only the metrics.

If DIR already has a CA, that CA signs the certificates. Existing files are never overwritten,
except certificates with --renew. Running nodes reload changed certificates within seconds.

Do not copy ca.key to the nodes: anyone who has it can impersonate any node or client.

For a cluster with passwords, the services and backups, use "ottla init" instead.`

// certificates holds the options and state of `tls init`.
type certificates struct {
	dir            string
	nodes, clients []string // NAME=HOST,… and NAME
	days           int
	renew          bool
	ca             *cert.CA
	// servers holds the bootstrap addresses for clients; "" until they are known.
	servers string
	// replacement is the command that starts to replace the CA; "" if there is none.
	replacement string
}

func newTLSInit(h command.Host) *cobra.Command {
	var c certificates
	cmd := &cobra.Command{
		Use:   "init DIR",
		Short: "Create a CA and certificates for nodes and clients",
		Long:  tlsInitLong,
		Example: `  ottla tls init tls
  ottla tls init tls --node n1=n1.example.com,10.0.0.1 --node n2=n2.example.com --client alice
  ottla tls init tls --node n1=n1.example.com --renew`,
		Args: command.Arguments(1, 1),
		RunE: func(_ *cobra.Command, args []string) error {
			c.dir = args[0]
			return c.make(h)
		},
	}
	cmd.Flags().StringArrayVar(&c.nodes, "node", nil,
		"node name and its host names or IP addresses, as `name=host,…` (may be repeated; default: node=localhost,127.0.0.1,::1)")
	cmd.Flags().StringArrayVar(&c.clients, "client", nil, "client `name` (may be repeated)")
	cmd.Flags().IntVar(&c.days, "days", leafDays, "validity period of the certificates, in days")
	cmd.Flags().BoolVar(&c.renew, "renew", false, "overwrite existing certificates, but never the CA")
	return cmd
}

func (c *certificates) checkDays() error {
	if c.days < 1 || c.days > 3650 {
		return command.UsageErrorf("invalid --days %d: expected 1 to 3650", c.days)
	}
	return nil
}

func (c *certificates) validity() time.Duration { return time.Duration(c.days) * 24 * time.Hour }

func (c *certificates) make(h command.Host) error {
	if err := c.checkDays(); err != nil {
		return err
	}
	if len(c.nodes)+len(c.clients) == 0 {
		c.nodes = []string{"node=localhost,127.0.0.1,::1"}
	}
	var members []member
	hosts := make(map[string][]string)
	for _, text := range c.nodes {
		name, list, ok := strings.Cut(text, "=")
		if !ok || list == "" || !fileName(name) {
			return command.UsageErrorf("invalid --node %s: expected name=host,…", text)
		}
		hosts[name] = strings.Split(list, ",")
		first := hosts[name][0]
		members = append(members, member{
			name:       name,
			clients:    net.JoinHostPort(first, "9092"),
			controller: net.JoinHostPort(first, "9093"),
			data:       name + "-data",
		})
	}
	for _, name := range c.clients {
		if !fileName(name) {
			return command.UsageErrorf(
				"invalid --client %s: the name must not be \"ca\", start with a dot or contain a slash", name)
		}
	}
	if err := os.MkdirAll(c.dir, 0o755); err != nil {
		return err
	}
	if err := c.checkSameCA(); err != nil && c.servers == "" { // `ottla dev` renews all certificates at once
		return err
	}
	fresh, err := c.loadOrCreateCA(h)
	if err != nil {
		return err
	}
	createsCluster := fresh && len(members) > 0 && c.servers == ""
	if createsCluster && !slices.Contains(c.clients, administrator) {
		c.clients = append(c.clients, administrator)
	}
	for _, m := range members {
		if err := c.issue(h, m.name, hosts[m.name]); err != nil {
			return err
		}
	}
	for _, name := range c.clients {
		if err := c.issue(h, name, nil); err != nil {
			return err
		}
	}
	if !fresh {
		c.warnOfExpiry(h)
	}
	return c.describe(h, members, createsCluster)
}

// describe writes the properties files of the clients and, for a new cluster, those of the nodes.
// It then prints the next steps.
func (c *certificates) describe(h command.Host, members []member, createsCluster bool) error {
	over := c.servers != ""
	if createsCluster {
		for i, m := range members {
			lines := append(memberFile(members, i, "SSL"), c.mutualTLSProperties(members, i)...)
			if err := c.put(m.name, lines, false); err != nil {
				return err
			}
			c.servers += "," + m.clients
		}
		c.servers = c.servers[1:]
		if err := c.writeScraper(h, members); err != nil {
			return err
		}
	}
	if c.servers == "" {
		if known, err := os.ReadFile(c.path(administrator + ".properties")); err == nil {
			props, _ := config.ParseProperties(known) // a hand-edited file may be invalid or lack the property
			c.servers = props["bootstrap.servers"]
		}
	}
	for _, name := range c.clients {
		if err := c.put(name, c.clientFile(name, c.servers), over); err != nil {
			return err
		}
	}
	switch {
	case createsCluster:
		fmt.Fprint(h.Out, "\nCopy ca.pem and each node's own files to its machine, and start the nodes:\n\n")
		for _, m := range members {
			fmt.Fprintf(h.Out, "  %s serve %s\n", h.Name(), c.path(m.name+".properties"))
		}
		fmt.Fprint(h.Out, "\nThen connect as the administrator:\n\n")
		fmt.Fprintf(h.Out, "  %s topic create hello --command-config %s\n",
			h.Name(), c.path(administrator+".properties"))
	case len(members) > 0:
		fmt.Fprintf(h.Out, "\nTLS properties for a node:\n\n  %s\n", strings.Join(c.identity(members[0].name), "\n  "))
	}
	return nil
}

// put writes NAME.properties. Unless over is set it keeps an existing file, which the user may have
// edited.
func (c *certificates) put(name string, lines []string, over bool) error {
	path := c.path(name + ".properties")
	if _, err := os.Stat(path); err == nil && !over {
		return nil
	}
	return create(path, command.PropertiesText("Generated by ottla tls init. You may edit this file.", lines), 0o644,
		true)
}

// fileName reports whether name is a plain, non-hidden file name that does not collide with the
// CA's files.
func fileName(name string) bool {
	return name != "" && name != "ca" && name == filepath.Base(name) && !strings.HasPrefix(name, ".")
}

func (c *certificates) path(name string) string { return filepath.Join(c.dir, name) }

// loadOrCreateCA loads the CA from the directory or creates one. fresh reports whether it was
// created.
func (c *certificates) loadOrCreateCA(h command.Host) (fresh bool, err error) {
	if !command.IsMissing(c.path(caFile)) {
		c.ca, err = readCA(c.path(caFile), c.path(caKeyFile))
		return false, err
	}
	if c.ca, err = cert.NewCA(caName, time.Now(), caValidity); err != nil {
		return false, err
	}
	key, err := c.ca.KeyPEM()
	if err != nil {
		return false, err
	}
	if err := create(c.path("ca.key"), key, 0o600, false); err != nil {
		return false, err
	}
	if err := create(c.path("ca.pem"), c.ca.CertificatePEM(), 0o644, false); err != nil {
		return false, err
	}
	fmt.Fprintf(h.Out,
		"%s: the CA certificate, which nodes and clients trust\n%s: the CA key; do not copy it to the nodes\n",
		c.path("ca.pem"), c.path("ca.key"))
	return true, nil
}

func (c *certificates) issue(h command.Host, name string, hosts []string) error {
	pem, err := c.sign(name, hosts, c.validity())
	if err != nil {
		return err
	}
	if err := create(c.path(name+".pem"), pem, 0o600, c.renew); err != nil {
		return err
	}
	who := "client " + name
	if len(hosts) > 0 {
		who = "node " + name + " at " + strings.Join(hosts, ", ")
	}
	fmt.Fprintf(h.Out, "%s: %s\n", c.path(name+".pem"), who)
	return nil
}

// create writes a file. If over is set it replaces the file atomically, because a node may be
// reading it; otherwise it fails if the file exists.
func create(name string, b []byte, perm fs.FileMode, over bool) error {
	if !over {
		f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s already exists; use --renew to overwrite certificates", name)
		}
		if err != nil {
			return err
		}
		_, err = f.Write(b)
		return errors.Join(err, f.Close())
	}
	if err := os.WriteFile(name+".new", b, perm); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}
