package command

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/vfs"
)

// ClientConfig holds the connection settings from a Kafka client properties file, the file that
// Kafka's tools take as --command-config. Other properties in the file are ignored.
type ClientConfig struct {
	Servers string // bootstrap.servers, or "" if unset
	Props   map[string]string
	opts    []kgo.Opt
	dial    client.Dial // the dialer among opts; nil without TLS
	files   []string    // the file itself, and those that its references have read

	Warnings []string // warnings about likely misspelled keys; they never include values
	// lostServers is set if servers is empty although the file appears to specify them:
	// bootstrap.servers is blank or misspelled.
	lostServers bool
	// named is set by cluster.resolve unless the servers are only the default.
	named bool
}

// clientKeys lists the properties that control where a command connects and how it authenticates.
var clientKeys = []string{
	"bootstrap.servers", "security.protocol", "config.providers", "sasl.mechanism", "sasl.jaas.config",
	"sasl.oauthbearer.token.endpoint.url", "sasl.oauthbearer.scope",
	"sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.credentials.client.secret",
	"ssl.keystore.location", "ssl.keystore.password", "ssl.keystore.type", "ssl.keystore.key", "ssl.key.password",
	"ssl.truststore.location", "ssl.truststore.password", "ssl.truststore.type",
	"sasl.username", "sasl.password", "ssl.ca.location", "ssl.certificate.location", "ssl.key.location", // librdkafka's
}

// meantKey returns the entry of clientKeys that key is a likely misspelling of, or "".
func meantKey(key string) string {
	if key == "sasl.mechanisms" { // librdkafka's name
		return ""
	}
	if key == "bootstrap.controllers" {
		return "bootstrap.servers"
	}
	return config.NearMiss(key, clientKeys)
}

// ClientWarnings finds keys that were probably meant to be one of clientKeys. Other unknown
// keys are normal: the file is shared with producers and consumers.
func ClientWarnings(flag, path string, props map[string]string) (warnings []string) {
	add := func(format string, a ...any) {
		warnings = append(warnings, flag+" "+path+": "+fmt.Sprintf(format, a...))
	}
	for _, key := range slices.Sorted(maps.Keys(props)) {
		meant := meantKey(key)
		if _, set := props[meant]; meant != "" && !set {
			add("unknown property %q is ignored; did you mean %s?", key, meant)
		}
	}
	if servers, ok := props["bootstrap.servers"]; ok && servers == "" {
		add("bootstrap.servers is empty and is ignored")
	}
	if len(props) == 0 {
		add("the file has no properties")
	}
	return warnings
}

// parseOverrides parses the values of -X. Its errors do not include them, since they may be secret.
func parseOverrides(pairs []string) (map[string]string, error) {
	props := make(map[string]string, len(pairs))
	for i, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if key = strings.TrimSpace(key); !ok || key == "" {
			return nil, UsageErrorf("invalid -X (number %d): expected key=value", i+1)
		}
		props[key] = strings.TrimSpace(value)
	}
	return props, nil
}

// unusedOverrides returns a warning for each -X that neither a connection nor the command uses.
func unusedOverrides(overrides map[string]string, taken []string) (warnings []string) {
	used := slices.Concat(taken, clientKeys, []string{
		"metadata.broker.list", "sasl.mechanisms", "client.id", "client.rack",
	})
	for _, key := range slices.Sorted(maps.Keys(overrides)) {
		switch meant := config.NearMiss(key, used); {
		case slices.Contains(used, key):
		case meant != "":
			warnings = append(warnings, fmt.Sprintf("-X %s is ignored; did you mean %s?", key, meant))
		case !isSecurityProperty(key):
			warnings = append(warnings, fmt.Sprintf("-X %s has no effect on this command", key))
		}
	}
	return warnings
}

func isSecurityProperty(name string) bool {
	return name == "security.protocol" || strings.HasPrefix(name, "ssl.") || strings.HasPrefix(name, "sasl.")
}

// ReadClientConfig reads a client properties file, if path is not empty, resolving relative paths in
// it against dir, and applies the overrides. Its errors do not include property values, which may be
// secret.
func ReadClientConfig(path, dir string, overrides map[string]string) (*ClientConfig, error) {
	return readClientConfig("--command-config", path, dir, overrides)
}

// readClientConfig is ReadClientConfig for the file of any flag.
func readClientConfig(flag, path, dir string, overrides map[string]string) (p *ClientConfig, err error) {
	var files clientfile.ReadFiles
	var warnings, sources []string
	props := map[string]string{}
	if path != "" {
		text, readErr := files.Read(path)
		if readErr != nil {
			return nil, fmt.Errorf("%s: %w", flag, readErr)
		}
		props, err = clientfile.Parse(text, dir, &files)
		warnings = ClientWarnings(flag, path, props)
		sources = []string{flag + " " + path}
	}
	if err == nil && len(overrides) > 0 {
		sources = append(sources, "-X")
		overrides, err = resolveOverrides(overrides, props, &files)
		applyOverrides(props, overrides)
	}
	if err == nil {
		err = client.TranslateLibrdkafka(props, files.Read)
	}
	if err == nil {
		p, err = NewClientConfig(props)
	}
	if err != nil {
		if len(props) > 0 && len(warnings) > 0 { // a misspelled key may be the cause
			err = fmt.Errorf("%w\n%s", err, strings.Join(warnings, "\n"))
		}
		return nil, fmt.Errorf("%s: %w", strings.Join(sources, " with "), err)
	}
	p.Warnings = warnings
	p.files = files
	for key := range props {
		if p.Servers == "" && (key == "bootstrap.servers" || meantKey(key) == "bootstrap.servers") {
			p.lostServers = true
		}
	}
	return p, nil
}

// resolveOverrides resolves the references in -X with the config providers of a file's properties.
func resolveOverrides(overrides, props map[string]string, files *clientfile.ReadFiles) (map[string]string, error) {
	all := maps.Clone(props)
	maps.DeleteFunc(all, func(key, _ string) bool { return !strings.HasPrefix(key, string(config.ConfigProviders)) })
	maps.Copy(all, overrides)
	return config.Resolve(all, config.Sources{Env: os.LookupEnv, ReadFile: files.Read})
}

// applyOverrides copies overrides to props. An override with librdkafka's name also replaces the
// properties that set the same thing under Kafka's names.
func applyOverrides(props, overrides map[string]string) {
	for name, replaced := range map[string]string{ //nolint:gosec // property names, not credentials
		"sasl.mechanisms": "sasl.mechanism", "sasl.username": "sasl.jaas.config", "sasl.password": "sasl.jaas.config",
		"ssl.ca.location":  "ssl.truststore.",
		"ssl.ca.pem":       "ssl.truststore.",
		"ssl.key.location": "ssl.keystore.",
		"ssl.key.pem":      "ssl.keystore.",
	} {
		if _, ok := overrides[name]; ok {
			maps.DeleteFunc(props, func(key, _ string) bool { return strings.HasPrefix(key, replaced) })
		}
	}
	maps.Copy(props, overrides)
}

// NewClientConfig validates client properties, and derives the options of a client from them.
func NewClientConfig(props map[string]string) (*ClientConfig, error) {
	if err := clientfile.Check(props); err != nil {
		return nil, err
	}
	opts, err := client.Options(props, vfs.OS())
	if err != nil {
		return nil, err
	}
	dial, err := client.TLSDialer(props, vfs.OS())
	return &ClientConfig{Servers: props["bootstrap.servers"], Props: props, opts: opts, dial: dial}, err
}

// IsMissing reports whether no file exists at path.
func IsMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}
