package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"github.com/twmb/franz-go/pkg/sr"
)

// cluster is how the application reaches the brokers and the schema registry.
type cluster struct {
	options  []kgo.Opt
	group    string
	registry *sr.Client
}

// readSettings reads the file of `ottla app create --file settings.json`, for a cluster with TLS and SCRAM-SHA-512.
func readSettings(path string) (c cluster, _ error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return c, err
	}
	var s struct{ Kafka, Consumer, Registry map[string]string }
	if err := json.Unmarshal(text, &s); err != nil {
		return c, fmt.Errorf("%s: %w", path, err)
	}
	trust := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca := s.Kafka["ssl.ca.pem"]; ca != "" {
		trust.RootCAs = x509.NewCertPool()
		if !trust.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return c, errors.New("ssl.ca.pem has no certificate")
		}
	}
	login := scram.Auth{User: s.Kafka["sasl.username"], Pass: s.Kafka["sasl.password"]}
	c.options = []kgo.Opt{
		kgo.SeedBrokers(strings.Split(s.Kafka["bootstrap.servers"], ",")...),
		kgo.DialTLSConfig(trust),
		kgo.SASL(login.AsSha512Mechanism()),
	}
	c.group = s.Consumer["group.id"]
	c.registry, err = sr.NewClient(
		sr.URLs(strings.Split(s.Registry["url"], ",")...),
		sr.DialTLSConfig(trust.Clone()),
		sr.BasicAuth(login.User, login.Pass),
	)
	return c, err
}
