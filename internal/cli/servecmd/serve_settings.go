package servecmd

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/finding"
)

// containerVariable is set by Ottla's container image.
const containerVariable = "OTTLA_CONTAINER"

// InContainer reports whether the program runs in Ottla's container image.
func InContainer() bool { return os.Getenv(containerVariable) == "true" }

// SettingsSource says where a node's configuration comes from. In order of precedence, that is
// --set, the environment, the file and the defaults.
type SettingsSource struct {
	File     string
	set      []string
	Env      bool // read the variables of Kafka's container images
	offline  bool // no listener will be opened
	services bool // the program has services to offer

	// Load sets these fields.
	referenced  clientfile.ReadFiles // the files that were read for secrets
	Environment *config.Environment  // empty without env
	BackupKey   string               // as written, with its references
	defaultHTTP bool                 // the HTTP listener has the built-in loopback address
}

// AddFlags adds the flags that override the file.
func (src *SettingsSource) AddFlags(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&src.set, "set", nil,
		"set a property, as `key=value`, overriding FILE and the defaults (may be repeated)")
	cmd.Flags().Var(cmd.Flags().Lookup("set").Value, "override", "same as --set `key=value`, as in kafka-server-start")
	src.envFlag(cmd)
}

func (src *SettingsSource) envFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&src.Env, "env", InContainer(),
		"read the KAFKA_* variables and CLUSTER_ID as Kafka's container images do; on by default in Ottla's image")
}

// Load builds and validates the configuration, and logs its warnings.
func (src *SettingsSource) Load(log *slog.Logger) (*config.Config, error) {
	props, ours, err := src.Properties(log)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(props)) {
		if _, known := config.Lookup(key); known && clientfile.IsQuoted(strings.TrimSpace(props[key])) {
			log.Warn("the quotes around a property's value are part of the value", "property", key)
		}
	}
	src.BackupKey = strings.TrimSpace(props[string(config.OttlaBackupKey)])
	props, err = config.Resolve(props, config.Sources{Env: os.LookupEnv, ReadFile: src.referenced.Read})
	if err != nil {
		return nil, err
	}
	if src.services {
		src.addServiceDefaults(props, ours)
	}
	const httpKey = string(config.OttlaHTTPListener)
	src.defaultHTTP = ours[httpKey] && props[httpKey] == serviceaddr.DefaultHTTP
	load := config.LoadOffline
	if !src.offline {
		load = config.ReadJVM(config.Sources{Env: src.javaOptions, ReadFile: src.referenced.Read}).Load
	}
	s, warnings, err := load(props)
	for _, w := range warnings {
		if !ours[w.Subject] && w.Level != finding.Note {
			log.Warn(w.String())
		}
	}
	return s, err
}

// javaOptions looks up an environment variable. It adds the JAAS file that an image would use to
// KAFKA_OPTS, which KAFKA_OPTS_FILE may replace.
func (src *SettingsSource) javaOptions(name string) (string, bool) {
	value, ok := os.LookupEnv(name)
	if options := src.Environment.JavaOptions; name == "KAFKA_OPTS" && options != nil {
		value = *options
		ok = true
	}
	if file := src.Environment.JAASFile; name == "KAFKA_OPTS" && file != "" {
		return value + " -D" + config.JAASFileProperty + "=" + file, true
	}
	return value, ok
}

// Properties merges the sources. ours holds the keys with built-in values, which cause no warnings.
func (src *SettingsSource) Properties(log *slog.Logger) (props map[string]string, ours map[string]bool, err error) {
	if props, err = src.readFile(); err != nil {
		return nil, nil, err
	}
	// The image has empty files at the paths that start scripts pass to Kafka's tools.
	withoutFile := src.File == "" || src.Env && len(props) == 0
	src.Environment = new(config.Environment)
	if src.Env {
		if src.Environment, err = config.ReadEnvironment(os.Environ(), props, src.referenced.Read); err != nil {
			return nil, nil, err
		}
		props = src.Environment.Properties
		for _, w := range src.Environment.Warnings {
			log.Warn(w)
		}
	}
	// A file, or variables that set process.roles, describe a whole node. Kafka's defaults then
	// apply, so that a cluster never inherits a single node's listeners and log directory.
	whole := !withoutFile || props["process.roles"] != ""
	for _, kv := range src.set {
		key, value, ok := strings.Cut(kv, "=")
		if !ok {
			return nil, nil, command.UsageErrorf("invalid --set %s: expected key=value", kv)
		}
		props[strings.TrimSpace(key)] = strings.TrimSpace(value)
	}
	if names := config.PropertyVariables(os.Environ(), props); !src.Env && len(names) > 0 {
		log.Warn("KAFKA_* environment variables are ignored; pass --env to apply them",
			"variables", strings.Join(names, ","))
	}
	if src.Env && InContainer() && props["log.dirs"] == "" && props["log.dir"] == "" {
		props["log.dirs"] = containerLogDir(vfs.OS(), src.Environment.Bitnami, whole)
	}
	if whole {
		return props, map[string]bool{}, nil
	}
	if src.Env {
		config.AddController(props)
	}
	// The image's default command and start scripts pass an empty file. A plain serve stays on
	// loopback, which matters on the host's network and in a pod.
	public := InContainer() && src.File != ""
	ours = config.AddDefaults(props, public)
	if ours[string(config.OttlaHTTPListener)] && public {
		props[string(config.OttlaHTTPListener)] = "0.0.0.0:8080"
	}
	return props, ours, nil
}

func (src *SettingsSource) readFile() (map[string]string, error) {
	if src.File == "" {
		return make(map[string]string), nil
	}
	text, err := os.ReadFile(src.File)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("configuration file %s not found; docs/users/installing.md has a minimal example",
			src.File)
	}
	if errors.Is(err, syscall.EISDIR) {
		return nil, fmt.Errorf("configuration: %w; specify the file in it, such as %s", err, serverFile)
	}
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	props, err := config.ParseProperties(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", src.File, err)
	}
	return props, anchorPaths(props, src.File)
}

// WithoutTime is a slog.HandlerOptions.ReplaceAttr that omits the time.
func WithoutTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}
