package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/test/process"
)

// This file gives both products the security settings that `ottla init` writes: clients log in with SCRAM-SHA-512 over
// TLS, nodes use certificates among themselves, and an authorizer checks each request.

// security holds the settings of a secured cluster.
type security struct {
	shared []string // the broker properties of all nodes
	admin  []kgo.Opt
	file   string // has the properties of the Java clients
}

// newSecurity creates the certificates and the password of a cluster in dir.
func (b *bench) newSecurity(ctx context.Context, dir string) (*security, error) {
	settings, trust, err := b.setUpTLS(ctx, dir)
	if err != nil {
		return nil, err
	}
	const module = "org.apache.kafka.common.security.scram.ScramLoginModule required"
	password := rand.Text()
	s := &security{file: filepath.Join(dir, "client.properties"), admin: adminOptions(trust, password)}
	s.shared = append(settings,
		"listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL",
		"inter.broker.listener.name=INTERNAL",
		"listener.name.internal.ssl.client.auth=required",
		"listener.name.controller.ssl.client.auth=required",
		"sasl.enabled.mechanisms=SCRAM-SHA-512",
		"listener.name.client.scram-sha-512.sasl.jaas.config="+module+";",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:admin;User:CN=n",
		"ottla.initial.users=SCRAM-SHA-512=[name=admin,password="+password+"]",
		"min.insync.replicas=2",
	)
	client := []string{
		"security.protocol=SASL_SSL",
		"sasl.mechanism=SCRAM-SHA-512",
		"sasl.jaas.config=" + module + ` username="admin" password="` + password + `";`,
		"ssl.truststore.type=PEM",
		"ssl.truststore.location=" + filepath.Join(dir, "ca.pem"),
	}
	return s, os.WriteFile(s.file, []byte(strings.Join(client, "\n")), 0o600)
}

func adminOptions(trust *tls.Config, password string) []kgo.Opt {
	login := scram.Auth{User: "admin", Pass: password}
	return []kgo.Opt{kgo.DialTLSConfig(trust), kgo.SASL(login.AsSha512Mechanism())}
}

// listeners returns the property that gives a node a listener for replication at the address internal.
func listeners(n *process.Node, internal string) string {
	return "listeners=CLIENT://" + n.Addr + ",INTERNAL://" + internal + ",CONTROLLER://" + n.Controller
}
