package standbycmd

import (
	"encoding/pem"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/kafka/config"
)

const bootstrapServers = "bootstrap.servers"

// readBrokersLogin reads the client properties with which a cluster's brokers, not this machine, connect to another
// cluster. flag is the one that has named the file.
func readBrokersLogin(h command.Host, flag, path string) (map[string]string, error) {
	props, err := readResolved(path)
	if err == nil {
		for _, w := range command.ClientWarnings(flag, path, props) {
			h.Warn("%s", w)
		}
		err = client.TranslateLibrdkafka(props, os.ReadFile)
	}
	if err == nil && len(makePortable(h, flag, props)) == 0 {
		_, err = command.NewClientConfig(props) // otherwise only the brokers can check them
	}
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", flag, path, err)
	}
	return props, nil
}

// readResolved reads a properties file, and replaces its references with their values on this machine.
func readResolved(path string) (map[string]string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	props, err := clientfile.Parse(text, "", new(clientfile.ReadFiles))
	maps.DeleteFunc(props, func(key, _ string) bool { return strings.HasPrefix(key, string(config.ConfigProviders)) })
	return props, err
}

// makePortable replaces the paths of PEM files with their contents. It warns of the files that remain, which each broker
// must have, and returns their properties.
func makePortable(h command.Host, flag string, props map[string]string) (remaining []string) {
	for _, key := range slices.Sorted(maps.Keys(props)) {
		if props[key] == "" || !namesFile(key, props[key]) || inlinePEM(props, key) {
			continue
		}
		remaining = append(remaining, key)
		if !strings.HasSuffix(key, ".location") { // the value may have a secret too
			h.Warn("%s: each broker needs the file that %s names, at the same path", flag, key)
			continue
		}
		if path, err := filepath.Abs(props[key]); err == nil {
			props[key] = path
		}
		h.Warn("%s: each broker needs the file %s of %s; only PEM files are sent to them",
			flag, props[key], key)
	}
	return remaining
}

func namesFile(key, value string) bool {
	switch key {
	case "sasl.kerberos.keytab":
		return true
	case "sasl.jaas.config":
		return strings.Contains(value, "keyTab=") || strings.Contains(value, "ticketCache=")
	case "sasl.oauthbearer.token.endpoint.url":
		return strings.HasPrefix(value, "file:")
	}
	return strings.HasSuffix(key, ".location")
}

// inlinePEM replaces the location of a keystore or truststore with its contents, if it is a PEM file of this machine.
func inlinePEM(props map[string]string, key string) (inlined bool) {
	store := strings.TrimSuffix(key, ".location")
	text, _ := os.ReadFile(props[key]) // perhaps only the brokers have it
	var certificates, keys []byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") {
			keys = append(keys, pem.EncodeToMemory(block)...)
		} else {
			certificates = append(certificates, pem.EncodeToMemory(block)...)
		}
	}
	switch {
	case strings.HasSuffix(store, "ssl.truststore") && certificates != nil:
		props[store+".certificates"] = string(certificates)
	case strings.HasSuffix(store, "ssl.keystore") && keys != nil:
		props[store+".key"] = string(keys)
		props[store+".certificate.chain"] = string(certificates)
	default:
		return false
	}
	props[store+".type"] = "PEM"
	delete(props, key)
	delete(props, store+".password")
	return true
}

// withoutLogin returns those of a client's properties that say how to trust a cluster, and not who the client is.
func withoutLogin(props map[string]string) map[string]string {
	public := map[string]string{}
	if !strings.HasSuffix(strings.ToUpper(props["security.protocol"]), "SSL") {
		return public
	}
	public["security.protocol"] = "SSL"
	for key, value := range props {
		if strings.HasPrefix(key, "ssl.truststore.") || key == "ssl.endpoint.identification.algorithm" {
			public[key] = value
		}
	}
	if key := "ssl.truststore.location"; public[key] != "" {
		inlinePEM(public, key)
	}
	return public
}
