package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/config"
	"ottla.dev/ottla/internal/human"
	"ottla.dev/ottla/internal/node"
)

const serveLong = `Runs a node until it receives SIGTERM or Ctrl-C.

Without FILE, the node is a combined broker and controller on 127.0.0.1:9092 (controller 9093,
HTTP 8080) with its data in ./ottla-data. FILE is the server.properties of an Apache Kafka
KRaft node, which works unchanged; --set overrides it. ${env:NAME} and ${file:path:key} in
values are expanded if config.providers enables them.

Empty log directories are formatted automatically. A record is flushed to disk before it is
acknowledged, unless log.flush.interval.messages is set. The node logs to stderr.

ottla.connect.enable=true and ottla.registry.enable=true also run a Connect worker and a schema
registry in the process.`

// closeTimeout limits a clean shutdown. If it expires, the next start recovers the data on disk.
const closeTimeout = 30 * time.Second

// servicesCloseTimeout limits the shutdown of the services inside a node, which precedes its own.
const servicesCloseTimeout = 15 * time.Second

func newServe(h Host) *cobra.Command {
	var set []string
	var quiet bool
	var level slog.Level
	cmd := &cobra.Command{
		Use:   "serve [FILE]",
		Short: "Run a node",
		Long:  serveLong,
		Example: `  ottla serve
  ottla serve server.properties
  ottla serve --set listeners=PLAINTEXT://127.0.0.1:19092,CONTROLLER://127.0.0.1:19093`,
		Args: arguments(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			log := slog.New(slog.NewTextHandler(h.Err, &slog.HandlerOptions{Level: level}))
			var referenced readFiles
			s, err := referenced.loadSettings(args, set, log, config.Load)
			if err != nil {
				return err
			}
			if err := h.checkEmbedding(s); err != nil {
				return err
			}
			limitMemory(log)
			unmapInitPages()
			return serve(cmd.Context(), h, Node{Settings: s, File: strings.Join(args, ""), Referenced: referenced, Log: log}, quiet)
		},
	}
	cmd.Flags().StringArrayVar(&set, "set", nil, "set a property, as `key=value`, overriding FILE and the defaults (may be repeated)")
	cmd.Flags().Var(cmd.Flags().Lookup("set").Value, "override", "same as --set `key=value`, as in kafka-server-start")
	cmd.Flags().BoolVar(&quiet, "quiet", false, "do not print the startup summary")
	cmd.Flags().TextVar(&level, "log-level", slog.LevelInfo, "minimum log `level`: debug, info, warn or error")
	return cmd
}

// loadSettings builds a configuration from the file in args, or from the defaults, plus the
// overrides in set. load is config.Load or config.LoadOffline.
func loadSettings(args, set []string, log *slog.Logger, load func(map[string]string) (*config.Config, []config.Warning, error)) (*config.Config, error) {
	return new(readFiles).loadSettings(args, set, log, load)
}

// loadSettings also records the files that references read.
func (f *readFiles) loadSettings(args, set []string, log *slog.Logger, load func(map[string]string) (*config.Config, []config.Warning, error)) (*config.Config, error) {
	props := config.Default()
	ours := map[string]bool{} // keys that have built-in values, which cause no warnings
	if len(args) == 1 {
		text, err := os.ReadFile(args[0])
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("configuration file %s not found; docs/users/getting-started.md has a minimal example", args[0])
		}
		if err != nil {
			return nil, fmt.Errorf("configuration: %w", err)
		}
		if props, err = config.ParseProperties(text); err != nil {
			return nil, fmt.Errorf("%s: %w", args[0], err)
		}
	} else {
		for key := range props {
			ours[key] = true
		}
	}
	for _, kv := range set {
		key, value, ok := strings.Cut(kv, "=")
		if !ok {
			return nil, usageError{fmt.Errorf("invalid --set %s: expected key=value", kv)}
		}
		key = strings.TrimSpace(key)
		props[key], ours[key] = strings.TrimSpace(value), false
	}
	if names := ignoredVariables(os.Environ(), props); len(names) > 0 {
		log.Warn("KAFKA_* environment variables are ignored; set the properties in a file or with --set", "variables", strings.Join(names, ","))
	}
	for _, key := range slices.Sorted(maps.Keys(props)) {
		if _, known := config.Lookup(key); known && isQuoted(strings.TrimSpace(props[key])) {
			log.Warn("the quotes around a property's value are part of the value", "property", key)
		}
	}
	props, err := config.Resolve(props, config.Sources{Env: os.LookupEnv, ReadFile: f.read})
	if err != nil {
		return nil, err
	}
	s, warnings, err := load(props)
	for _, w := range warnings {
		if !ours[w.Key] && !w.Note {
			log.Warn(w.String())
		}
	}
	return s, err
}

// ignoredVariables returns the names of the KAFKA_* environment variables that Kafka's container
// images would convert to properties but Ottla ignores. It omits variables that a property refers
// to, JVM settings, and Kubernetes service variables.
func ignoredVariables(environ []string, props map[string]string) (names []string) {
	values := strings.Join(slices.Collect(maps.Values(props)), "\n")
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		rest, ok := strings.CutPrefix(name, "KAFKA_")
		other := rest == "HOME" || rest == "VERSION" || strings.HasSuffix(rest, "OPTS") ||
			strings.Contains(name+"_", "_PORT_") || strings.HasSuffix(name, "_SERVICE_HOST")
		if ok && !other && !strings.Contains(values, ":"+name+"}") {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func serve(ctx context.Context, h Host, self Node, quiet bool) error {
	began, s, log := time.Now(), self.Settings, self.Log
	n, err := node.Open(ctx, node.Config{Settings: s, Log: log, Progress: recoveryProgress(h.Err, began)})
	if err != nil && ctx.Err() != nil {
		log.Info("stopped before startup completed", "cause", err)
		return nil
	}
	if err != nil {
		return err
	}
	var services Embedded
	var failed error
	if h.Services != nil {
		self.Addr = n.Addr
		services, failed = h.Services.Embed(ctx, self)
	}
	if failed == nil {
		if !quiet {
			printReady(h, s, n, services, time.Since(began))
		}
		select {
		case <-ctx.Done():
		case failed = <-n.Failed():
		}
	}
	if services != nil { // before the node, so that tasks can commit their offsets
		stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), servicesCloseTimeout)
		defer cancel()
		if err := services.Close(stop); err != nil {
			log.Warn("Connect or the schema registry did not stop cleanly", "error", err)
		}
	}
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if err := n.Close(stop); err != nil && failed == nil {
		return fmt.Errorf("stopping: %w", err)
	}
	if failed == nil && !quiet {
		fmt.Fprintln(h.Out, "stopped cleanly")
	}
	return failed
}

// recoveryProgress returns a callback that prints log loading progress once startup has taken more
// than two seconds.
func recoveryProgress(w io.Writer, began time.Time) func(open, total int) {
	return func(open, total int) {
		step := max(1, total/20)
		if time.Since(began) > 2*time.Second && (open%step == 0 || open == total) {
			fmt.Fprintf(w, "opening logs: %d of %d (%.0f s)\n", open, total, time.Since(began).Seconds())
		}
	}
}

func printReady(h Host, s *config.Config, n *node.Node, services Embedded, took time.Duration) {
	w := h.Out
	fmt.Fprintf(w, "ottla %s, Apache Kafka %s protocol: node %d of cluster %s\n\n", version(), kafkaRelease, s.NodeID(), n.ClusterID())
	for _, l := range s.BrokerListeners() {
		fmt.Fprintf(w, "  clients     %s (%s)\n", n.Addr(l.Name), l.Name)
	}
	for _, l := range s.ControllerListeners() {
		fmt.Fprintf(w, "  controller  %s (%s)\n", n.Addr(l.Name), l.Name)
	}
	if addr := n.HTTPAddr(); addr != "" {
		fmt.Fprintf(w, "  http        http://%s/metrics, /healthz, /readyz\n", addr)
	}
	if services != nil {
		services.PrintAddresses(w)
	}
	fmt.Fprintf(w, "  data        %s (%s)\n", strings.Join(s.LogDirs(), ", "), durability(s, h.wording()))
	for _, e := range s.Exposed(h.wording()) { // also logged, but the log level may hide it
		fmt.Fprintf(w, "\nWARNING: %s.\n", e.Text)
	}
	if services != nil {
		services.PrintWarnings(w)
	}
	fmt.Fprintf(w, "\nready after %d ms. Try, in another terminal:\n\n", took.Milliseconds())
	to, login := "", ""
	if ls := s.BrokerListeners(); len(ls) > 0 {
		if addr := reachable(n.Addr(ls[0].Name)); addr != defaultServer {
			to = " -b " + addr
		}
		admin := filepath.Join(filepath.Dir(s.String(config.SSLKeystoreLocation)), administrator+".properties")
		if _, err := os.Stat(admin); err == nil && ls[0].Protocol == "SSL" { // the file was generated by `ottla tls init`
			to += " --command-config " + admin
		} else if ls[0].Protocol != "PLAINTEXT" {
			to += " --command-config client.properties"
			login = fmt.Sprintf(h.wording().Pick("Create client.properties with the client settings for %s; see docs/users/security.md.\n",
				"client.properties is yours to write: what a client needs for %s, as in docs/users/security.md.\n"), ls[0].Protocol)
		}
	}
	fmt.Fprintf(w, "  %[1]s topic create hello%[2]s\n  echo 'Hello, Kafka' | %[1]s produce hello%[2]s\n  %[1]s consume hello%[2]s\n\n%[3]sStop with Ctrl-C.\n", h.ottla(), to, login)
}

// reachable returns an address that a local client can dial: a wildcard host is replaced with
// 127.0.0.1.
func reachable(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if ip := net.ParseIP(host); err == nil && ip != nil && ip.IsUnspecified() {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr
}

// durability describes when records are flushed relative to their acknowledgement.
func durability(s *config.Config, w human.Wording) string {
	switch n := s.Long(config.LogFlushIntervalMessages); {
	case n == 1:
		return "every record is on disk before its ack"
	case n < 1<<40:
		return fmt.Sprintf("flushed every %d records; an ack may come before the flush", n)
	}
	return w.Pick("flushed by the operating system, as in Apache Kafka; an ack comes before the flush",
		"flushed by the operating system, as Apache Kafka does; an ack comes before that")
}
