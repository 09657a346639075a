// Package clientfile parses the files that hold a client's settings: Kafka's client properties, and the JSON that
// `ottla app create` writes. It resolves references to secrets and relative paths. The commands and the public package
// ottlaclient share it, so that a file means the same to both; package client then derives the options.
//
// To run the main tests of this package:
//
//	go test ./internal/client/clientfile ./ottlaclient ./internal/cli
package clientfile

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/textfile"
)

// The properties of Confluent's serializers that name a schema registry and its login.
const (
	RegistryURL   = "schema.registry.url"
	RegistryLogin = "basic.auth.user.info"
)

// ParseText parses properties, or the JSON that `ottla app create` writes.
func ParseText(text []byte) (map[string]string, error) {
	var settings struct {
		Kafka    map[string]any `json:"kafka"`
		Registry map[string]any `json:"registry"`
	}
	decoded, err := textfile.Decode(text)
	if err != nil || json.Unmarshal(decoded, &settings) != nil || settings.Kafka == nil {
		return config.ParseProperties(text)
	}
	props := make(map[string]string)
	for key, value := range settings.Kafka {
		props[key] = fmt.Sprint(value) // librdkafka's bindings also take numbers and booleans
	}
	names := map[string]string{"url": RegistryURL, RegistryLogin: RegistryLogin}
	for key, property := range names {
		if value, ok := settings.Registry[key].(string); ok {
			props[property] = value
		}
	}
	return props, nil
}

// Parse parses client properties and resolves their references, adding the files that it reads to files.
// Relative paths are taken from dir.
func Parse(text []byte, dir string, files *ReadFiles) (map[string]string, error) {
	props, err := ParseText(text)
	if err == nil {
		props, err = config.Resolve(props, config.Sources{Env: os.LookupEnv, ReadFile: files.Read})
	}
	for key, value := range props {
		value = strings.TrimSpace(value) // Kafka trims values too, including passwords
		if strings.HasSuffix(key, ".location") && value != "" && value != "probe" && !filepath.IsAbs(value) {
			value = filepath.Join(dir, value)
		}
		props[key] = value
	}
	return props, err
}

// ReadFiles records the names of the files that it reads.
type ReadFiles []string

// Read reads a file, and adds its name to f.
func (f *ReadFiles) Read(name string) ([]byte, error) {
	*f = append(*f, name)
	return os.ReadFile(name)
}

// Check rejects the slips with which a client would connect in another way than its file seems to say.
func Check(props map[string]string) error {
	for _, key := range []string{"bootstrap.servers", "security.protocol", "sasl.mechanism"} {
		if IsQuoted(props[key]) {
			return fmt.Errorf("%s: remove the quotes; in a properties file they are part of the value", key)
		}
	}
	if protocol := strings.ToUpper(props["security.protocol"]); protocol == "" || protocol == "PLAINTEXT" {
		for key := range props {
			if strings.HasPrefix(key, "sasl.") || strings.HasPrefix(key, "ssl.") {
				return fmt.Errorf(
					"%s has no effect with security.protocol=PLAINTEXT; set security.protocol to SSL, SASL_PLAINTEXT or SASL_SSL",
					key)
			}
		}
	}
	return nil
}

// IsQuoted reports whether value is enclosed in shell-style single or double quotes.
func IsQuoted(value string) bool {
	return len(value) >= 2 && (value[0] == '"' || value[0] == '\'') && value[len(value)-1] == value[0]
}
