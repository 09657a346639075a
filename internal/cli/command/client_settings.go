package command

import (
	"encoding/json"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/kafka/config"
)

// ScramModule is the JAAS login module for SCRAM.
const ScramModule = "org.apache.kafka.common.security.scram.ScramLoginModule"

// ClientSettings are all that a client needs to log in. They contain the CA and name no file, so they work on any
// machine. The user and the password have no characters that JAAS or HTTP Basic authentication would need escaped.
type ClientSettings struct {
	Servers, Protocol, Mechanism string
	User, Password               string
	CA                           string // PEM; "" for the system's CAs
	Group                        string // may be ""
	Registry                     string // a list of URLs; may be ""
}

func (s ClientSettings) jaas() string {
	return fmt.Sprintf("%s required username=%q password=%q;", ScramModule, s.User, s.Password)
}

// Properties returns the settings for Java's clients, Confluent's serializers, Kafka's tools and --command-config.
func (s ClientSettings) Properties() []byte {
	trust := func(prefix string) []string {
		if s.CA == "" {
			return nil
		}
		return []string{
			prefix + "ssl.truststore.type=PEM",
			prefix + "ssl.truststore.certificates=" + strings.ReplaceAll(s.CA, "\n", `\n`),
		}
	}
	lines := []string{
		"bootstrap.servers=" + config.EscapeValue(s.Servers),
		"security.protocol=" + s.Protocol,
		"sasl.mechanism=" + s.Mechanism,
		"sasl.jaas.config=" + s.jaas(),
	}
	lines = append(lines, trust("")...)
	if s.Group != "" {
		lines = append(lines, "group.id="+config.EscapeValue(s.Group))
	}
	if s.Registry != "" {
		lines = append(lines,
			clientfile.RegistryURL+"="+config.EscapeValue(s.Registry),
			"basic.auth.credentials.source=USER_INFO",
			clientfile.RegistryLogin+"="+s.User+":"+s.Password)
		lines = append(lines, trust("schema.registry.")...)
	}
	return PropertiesText("The client settings of "+s.User+". This file holds a password.", lines)
}

// JSON returns the settings with the names of librdkafka and of Confluent's registry clients. Those reject unknown
// names, so each kind of client has its own object.
func (s ClientSettings) JSON() []byte {
	all := map[string]map[string]string{"kafka": {
		"bootstrap.servers": s.Servers,
		"security.protocol": s.Protocol,
		"sasl.mechanism":    s.Mechanism,
		"sasl.username":     s.User,
		"sasl.password":     s.Password,
	}}
	if s.CA != "" {
		all["kafka"]["ssl.ca.pem"] = s.CA
	}
	if s.Group != "" {
		all["consumer"] = map[string]string{"group.id": s.Group}
	}
	if s.Registry != "" {
		all["registry"] = map[string]string{"url": s.Registry, clientfile.RegistryLogin: s.User + ":" + s.Password}
	}
	encoded, _ := json.MarshalIndent(all, "", "  ") // strings cannot fail
	return append(encoded, '\n')
}

// Librdkafka returns the settings for `kcat -F`. kcat reads short lines without escapes, so the CA must be in caFile.
// The group is left out, so that reading a topic does not move the application's offsets. So is the registry, which a
// kcat without Avro rejects.
func (s ClientSettings) Librdkafka(caFile string) []byte {
	lines := []string{
		"bootstrap.servers=" + s.Servers,
		"security.protocol=" + s.Protocol,
		"sasl.mechanism=" + s.Mechanism,
		"sasl.username=" + s.User,
		"sasl.password=" + s.Password,
	}
	if s.CA != "" {
		lines = append(lines, "ssl.ca.location="+caFile)
	}
	return PropertiesText("The client settings of "+s.User+". This file holds a password.", lines)
}

// PropertiesText returns the contents of a properties file with a leading comment.
func PropertiesText(comment string, lines []string) []byte {
	return []byte("# " + comment + "\n" + strings.Join(lines, "\n") + "\n")
}
