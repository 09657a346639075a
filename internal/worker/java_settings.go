package worker

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/url"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/worker/remote"
	"ottla.dev/ottla/internal/worker/spec"
)

// Ottla cannot load Java plugins, but a worker can hand their connectors to a Kafka Connect cluster, called the Java
// cluster. This file defines and checks the worker properties that name that cluster, and builds its client.

// JavaPrefix starts the names of the properties that describe the Java cluster.
const JavaPrefix = "ottla.connect.java."

func javaProperties() connect.ConfigDef {
	def := connect.ConfigDef{
		{
			Name: JavaPrefix + "url",
			Type: connect.PropertyList,
			Doc:  "The REST URLs of the Kafka Connect workers that run the plugins which are not built in.",
		},
		{Name: JavaPrefix + "user", Doc: "The user name for HTTP Basic authentication to those workers."},
		{Name: JavaPrefix + "password", Type: connect.PropertyPassword, Doc: "The password of that user."},
		{
			Name:    JavaPrefix + "timeout.ms",
			Type:    connect.PropertyLong,
			Default: "5000",
			Check:   spec.Between(1, math.MaxInt32),
			Doc:     "How long a Java worker may take to report its health, connectors or statuses.",
		},
	}
	for _, name := range []string{
		"truststore.location", "truststore.type", "truststore.password", "truststore.certificates",
		"keystore.location", "keystore.type", "keystore.password", "keystore.key", "keystore.certificate.chain",
		"key.password",
	} {
		def = append(def, connect.Property{Name: JavaPrefix + "ssl." + name})
	}
	return def
}

// checkJava checks the properties of the Java cluster. No problem quotes a URL, which may hold a password.
func (s *settings) checkJava() (problems []connect.Problem) {
	for _, address := range s.List(JavaPrefix + "url") {
		if err := checkJavaURL(address); err != nil {
			problems = append(problems, connect.Problem{Property: JavaPrefix + "url", Message: err.Error()})
		}
	}
	if (s.String(JavaPrefix+"user") == "") != (s.String(JavaPrefix+"password") == "") {
		problems = append(problems, connect.Problem{
			Property: JavaPrefix + "user",
			Message:  "must be set together with " + JavaPrefix + "password",
		})
	}
	return problems
}

func checkJavaURL(address string) error {
	u, err := url.Parse(address)
	switch {
	case err != nil, u.Hostname() == "", u.Scheme != "http" && u.Scheme != "https", strings.ContainsAny(address, "?#"):
		return errors.New("expected http://host:port or https://host:port, separated by commas")
	// The URLs appear in errors, in the log and in the response to GET /.
	case u.User != nil:
		return errors.New("must not contain credentials; use " + JavaPrefix + "user and " + JavaPrefix + "password")
	}
	return nil
}

// javaCluster returns the client of the Java cluster, or nil if there is none.
func (s *settings) javaCluster(log *slog.Logger) (*remote.Cluster, error) {
	cfg := remote.Config{
		User:     s.String(JavaPrefix + "user"),
		Password: s.String(JavaPrefix + "password"),
		Timeout:  s.Millis(JavaPrefix + "timeout.ms"),
	}
	for _, address := range s.List(JavaPrefix + "url") {
		cfg.URLs = append(cfg.URLs, strings.TrimRight(address, "/"))
		u, _ := url.Parse(address) // checkJava has parsed it
		if u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() {
			log.Warn("configs and passwords are sent to the Java cluster without TLS; use https", "url", address)
		}
	}
	if len(cfg.URLs) == 0 {
		return nil, nil
	}
	var err error
	if cfg.TLS, err = cert.FollowHTTPS(vfs.OS(), s.WithPrefix(JavaPrefix)); err != nil {
		return nil, fmt.Errorf("%w: %sssl.*: %w", ErrInvalidProperties, JavaPrefix, err)
	}
	return remote.New(cfg), nil
}
