package servecmd

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/sasl"
)

// This file writes the directory with which Prometheus scrapes a generated cluster. Its user has no ACL: the nodes'
// ottla.metrics.users lets it read the metrics, and nothing else.

const (
	scraper         = "prometheus" // the user, and its directory
	scraperProperty = string(config.OttlaMetricsUsers) + "=User:" + scraper

	scrapeFile   = "prometheus.yml"
	targetsFile  = "targets.yml"
	passwordFile = "password"
)

// scrapeConfig is the start of prometheus.yml. The login follows.
const scrapeConfig = `# Run: prometheus --config.file=prometheus.yml
# Relative paths start at the directory of this file. The nodes serve metrics at their ottla.http.listener.
global:
  scrape_interval: 15s
scrape_configs:
  - job_name: ottla
    scheme: https
    file_sd_configs: [{files: [` + targetsFile + `]}]
`

// scraperCredential returns an entry of ottla.initial.users with which nobody can log in, because each host has it.
func scraperCredential(password string) string {
	credential := sasl.NewCredential(config.ScramSHA512, password, sasl.NewSalt(), sasl.MinIterations)
	return sasl.FormatUser(scraper, config.ScramSHA512, credential)
}

func scrapeTargets(addresses []string) []byte {
	for i, address := range addresses {
		addresses[i] = strconv.Quote(address)
	}
	return []byte("- targets: [" + strings.Join(addresses, ", ") + "]\n")
}

func writeDirectory(dir string, files map[string][]byte) error {
	err := os.MkdirAll(dir, 0o700)
	for name, content := range files {
		err = errors.Join(err, create(filepath.Join(dir, name), content, 0o600, true))
	}
	return err
}

// writeScraper writes the directory of a new cluster, and later keeps its targets current.
func (c *initCommand) writeScraper() error {
	files := map[string][]byte{targetsFile: scrapeTargets(strings.Split(c.plan.addresses("", httpPort), ","))}
	switch {
	case c.scraperPassword != "":
		files[caFile] = c.authority.ca.CertificatePEM()
		files[passwordFile] = []byte(c.scraperPassword)
		files[scrapeFile] = fmt.Appendf(nil, "%s    tls_config: {ca_file: %s}\n"+
			"    basic_auth: {username: %s, password_file: %s}\n", scrapeConfig, caFile, scraper, passwordFile)
		fmt.Fprintf(c.Out, "%s: the scrape configuration, with a login for the metrics only\n", c.path(scraper))
	case !c.add && c.change == nil, command.IsMissing(c.path(scraper)):
		return nil
	default:
		fmt.Fprintf(c.Out, "%s: the nodes that Prometheus scrapes\n", c.path(scraper, targetsFile))
	}
	return writeDirectory(c.path(scraper), files)
}

// writeScraper writes the directory of a cluster whose clients log in with certificates. The certificate lasts as long
// as the CA, because alerts could not report its expiry.
func (c *certificates) writeScraper(h command.Host, members []member) error {
	const keystore = scraper + ".pem"
	certificate, err := c.sign(scraper, nil, caValidity)
	if err != nil {
		return err
	}
	var targets []string
	for _, m := range members {
		host, _, _ := net.SplitHostPort(m.clients) // it was joined
		targets = append(targets, net.JoinHostPort(host, "8080"))
	}
	fmt.Fprintf(h.Out, "%s: the scrape configuration, for nodes whose %s has port 8080\n",
		c.path(scraper), config.OttlaHTTPListener)
	return writeDirectory(c.path(scraper), map[string][]byte{
		caFile:      c.ca.CertificatePEM(),
		keystore:    certificate,
		targetsFile: scrapeTargets(targets),
		scrapeFile: fmt.Appendf(nil, "%s    tls_config: {ca_file: %s, cert_file: %s, key_file: %[3]s}\n",
			scrapeConfig, caFile, keystore),
	})
}
