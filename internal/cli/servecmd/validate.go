package servecmd

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/configcheck"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/finding"
)

// NewConfigValidate returns `ottla config validate`.
func NewConfigValidate(h command.Host) *cobra.Command {
	src := SettingsSource{services: h.Services != nil}
	cmd := &cobra.Command{
		Use:   "validate [FILE]",
		Short: "Check the configuration of a node without starting it",
		Long: `Checks a node's properties as ottla serve would: also the keystores, truststores, keytabs and JAAS
file that they need, the certificates against the advertised hosts, and the services. It prints
all warnings and errors, and exits with 1 if the node would not start or could not join its
cluster. It warns of values that keep fewer records than the defaults, or turn off a safeguard.
It opens no port, contacts no cluster and writes nothing.`,
		Example: `  ottla config validate server.properties
  KAFKA_NUM_PARTITIONS=3 ottla config validate --env`,
		Args: command.Arguments(0, 1),
		RunE: func(_ *cobra.Command, args []string) error {
			src.File = strings.Join(args, "")
			s, err := src.Load(slog.New(slog.NewTextHandler(h.Err, &slog.HandlerOptions{ReplaceAttr: WithoutTime})))
			if err != nil {
				return err
			}
			warnings, err := checkStart(h, &src, s)
			for _, f := range configcheck.File(s) {
				warnings = append(warnings, f.String())
			}
			for _, text := range warnings {
				h.Warn("%s", text)
			}
			if err != nil {
				return err
			}
			warnSingleNode(h, s)
			fmt.Fprintf(h.Out, "valid: node %d, process.roles=%s\n",
				s.NodeID(), strings.Join(s.List(config.ProcessRoles), ","))
			if s.MetricsNeedLogin() && s.String(config.OttlaHTTPListener) != "" {
				fmt.Fprintf(h.Out, "The metrics need a login. For a scraper without one, %s.\n",
					s.HowToOpen(config.OpenMetrics))
			}
			return nil
		},
	}
	src.AddFlags(cmd)
	return cmd
}

// checkStart runs the checks of a start that need neither a port nor another node.
func checkStart(h command.Host, src *SettingsSource, s *config.Config) (warnings []string, err error) {
	warnings, err = node.Check(vfs.OS(), s, h.OpenBucket, time.Now())
	embedder, hasServices := h.Services.(local.Embedder)
	if err = errors.Join(h.CheckEmbedding(s), err); err != nil || !hasServices {
		return warnings, err // the services would repeat the error of a keystore
	}
	self := local.Node{Settings: s, OpenBucket: h.OpenBucket, DefaultHTTP: src.defaultHTTP}
	ofServices, err := embedder.CheckEmbedded(self)
	return append(warnings, ofServices...), err
}

// logFindings logs the findings of `config validate` at a start. Most nodes keep fewer records than the default on
// purpose, and the startup summary says whether fsync is off, so neither is a warning here.
func logFindings(log *slog.Logger, s *config.Config) {
	for _, f := range configcheck.File(s) {
		if f.Level == finding.Bad || f.Subject == string(config.LogFlushIntervalMessages) {
			log.Info(f.String())
		} else {
			log.Warn(f.String())
		}
	}
}

// warnSingleNode warns of internal topics that need more brokers, if the node may be the whole cluster.
func warnSingleNode(h command.Host, s *config.Config) {
	if !s.MayBeAlone() {
		return
	}
	check := func(key config.IntKey, feature string) {
		if n := s.Int(key); n > 1 && s.IsSet(string(key)) {
			h.Warn("%s is %d, so %s do not work until the cluster has %d brokers; for a single node, set it to 1",
				key, n, feature, n)
		}
	}
	check(config.OffsetsTopicReplicationFactor, "consumer groups")
	check(config.TransactionStateLogReplicationFactor, "transactions")
}
