package client

import (
	"errors"
	"fmt"
	"strings"
)

// TranslateLibrdkafka replaces the connection properties that librdkafka names differently with
// Kafka's, so that the file of a librdkafka client can be used as it is. If a file has both names,
// Kafka's wins. read reads the client's certificate and key.
func TranslateLibrdkafka(props map[string]string, read func(path string) ([]byte, error)) error {
	take := func(name string) (string, bool) {
		value, ok := props[name]
		delete(props, name)
		return value, ok
	}
	set := func(name, value string) {
		if _, ok := props[name]; !ok {
			props[name] = value
		}
	}
	if props["ssl.ca.location"] == "probe" { // the system's certificates, which are the default
		delete(props, "ssl.ca.location")
	}
	if props["ssl.certificate.location"] == props["ssl.key.location"] { // one file with both
		delete(props, "ssl.certificate.location")
	}
	for _, p := range []struct{ from, to, store string }{
		{"metadata.broker.list", "bootstrap.servers", ""},
		{"sasl.mechanisms", "sasl.mechanism", ""},
		{"sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id", ""},
		{"sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret", ""},
		{"ssl.ca.location", "ssl.truststore.location", "ssl.truststore"},
		{"ssl.ca.pem", "ssl.truststore.certificates", "ssl.truststore"},
		{"ssl.key.pem", "ssl.keystore.key", "ssl.keystore"},
		{"ssl.certificate.pem", "ssl.keystore.certificate.chain", "ssl.keystore"},
		{"ssl.key.location", "ssl.keystore.key", "ssl.keystore"},
		{"ssl.certificate.location", "ssl.keystore.certificate.chain", "ssl.keystore"},
	} {
		value, ok := take(p.from)
		if !ok || p.store != "" && (value == "" || props[p.store+".location"] != "") {
			continue
		}
		if p.store == "ssl.keystore" && strings.HasSuffix(p.from, ".location") {
			text, err := read(value)
			if err != nil {
				return fmt.Errorf("%s: %w", p.from, err)
			}
			value = string(text)
		}
		set(p.to, value)
		if p.store != "" {
			set(p.store+".type", "PEM")
		}
	}
	if strings.EqualFold(props["ssl.endpoint.identification.algorithm"], "none") {
		props["ssl.endpoint.identification.algorithm"] = ""
	}
	if strings.EqualFold(props["enable.ssl.certificate.verification"], "false") {
		return errors.New(
			"enable.ssl.certificate.verification=false is not supported: set ssl.ca.location to the broker's CA or certificate, " +
				"and ssl.endpoint.identification.algorithm=none if the host name differs")
	}
	user, hasUser := take("sasl.username")
	password, hasPassword := take("sasl.password")
	if _, ok := props["sasl.jaas.config"]; ok || !hasUser && !hasPassword {
		return nil
	}
	if user == "" || password == "" {
		return errors.New("sasl.username and sasl.password are both required")
	}
	if !strings.HasPrefix(strings.ToUpper(props["security.protocol"]), "SASL_") {
		return errors.New("sasl.username has no effect unless security.protocol is SASL_PLAINTEXT or SASL_SSL")
	}
	module := "scram.ScramLoginModule"
	if strings.EqualFold(props["sasl.mechanism"], "PLAIN") {
		module = "plain.PlainLoginModule"
	}
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`).Replace
	props["sasl.jaas.config"] = "org.apache.kafka.common.security." + module + ` required username="` + escape(user) +
		`" password="` + escape(password) + `";`
	return nil
}
