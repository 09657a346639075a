package cli

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
)

const scramModule = "org.apache.kafka.common.security.scram.ScramLoginModule"

// clientSettings are all that a client needs to log in. They contain the CA and name no file, so they work on any
// machine. The user and the password have no characters that JAAS or HTTP Basic authentication would need escaped.
type clientSettings struct {
	servers, protocol, mechanism string
	user, password               string
	ca                           string // PEM; "" for the system's CAs
	group                        string // may be ""
	registry                     string // a list of URLs; may be ""
}

func (s clientSettings) jaas() string {
	return fmt.Sprintf("%s required username=%q password=%q;", scramModule, s.user, s.password)
}

// properties returns the settings for Java's clients, Confluent's serializers, Kafka's tools and --command-config.
func (s clientSettings) properties() []byte {
	trust := func(prefix string) []string {
		if s.ca == "" {
			return nil
		}
		return []string{
			prefix + "ssl.truststore.type=PEM",
			prefix + "ssl.truststore.certificates=" + strings.ReplaceAll(s.ca, "\n", `\n`),
		}
	}
	lines := []string{
		"bootstrap.servers=" + config.EscapeValue(s.servers),
		"security.protocol=" + s.protocol,
		"sasl.mechanism=" + s.mechanism,
		"sasl.jaas.config=" + s.jaas(),
	}
	lines = append(lines, trust("")...)
	if s.group != "" {
		lines = append(lines, "group.id="+config.EscapeValue(s.group))
	}
	if s.registry != "" {
		lines = append(lines,
			registryURLProperty+"="+config.EscapeValue(s.registry),
			"basic.auth.credentials.source=USER_INFO",
			registryLoginProperty+"="+s.user+":"+s.password)
		lines = append(lines, trust("schema.registry.")...)
	}
	return text("The client settings of "+s.user+". This file holds a password.", lines)
}

// json returns the settings with the names of librdkafka and of Confluent's registry clients. Those reject unknown
// names, so each kind of client has its own object.
func (s clientSettings) json() []byte {
	all := map[string]map[string]string{"kafka": {
		"bootstrap.servers": s.servers,
		"security.protocol": s.protocol,
		"sasl.mechanism":    s.mechanism,
		"sasl.username":     s.user,
		"sasl.password":     s.password,
	}}
	if s.ca != "" {
		all["kafka"]["ssl.ca.pem"] = s.ca
	}
	if s.group != "" {
		all["consumer"] = map[string]string{"group.id": s.group}
	}
	if s.registry != "" {
		all["registry"] = map[string]string{"url": s.registry, registryLoginProperty: s.user + ":" + s.password}
	}
	encoded, _ := json.MarshalIndent(all, "", "  ") // strings cannot fail
	return append(encoded, '\n')
}

// trustedPEM returns the certificates of a client's PEM truststore, and never a key that the same file has. ok is false
// if there is a truststore in another form.
func trustedPEM(props map[string]string) (certificates string, ok bool) {
	store := []byte(props["ssl.truststore.certificates"])
	path := props["ssl.truststore.location"]
	if path != "" {
		store, _ = os.ReadFile(path) // without its content, the result is not ok
	}
	for block, rest := pem.Decode(store); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			certificates += string(pem.EncodeToMemory(block))
		}
	}
	return certificates, certificates != "" || path == "" && len(store) == 0
}
