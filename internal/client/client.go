// Package client turns Kafka's client properties into the options of a franz-go client. It
// handles the properties that decide how a client connects and authenticates: security.protocol,
// ssl.* and sasl.*. Its errors never contain their values, which may be secret.
//
// The command line, the Connect worker and the schema registry all connect through it.
package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
)

// dialTimeout is the default of franz-go.
const dialTimeout = 10 * time.Second

// mechanisms lists the values of sasl.mechanism.
const mechanisms = config.Plain + ", " + config.ScramSHA256 + ", " + config.ScramSHA512 + ", " + config.OAuthBearer +
	", " + config.GSSAPI + " or " + mskIAM

// Options returns the options for the security properties in props. It reads keystores,
// truststores and token files from fs. It does not set the seed brokers; see Servers. If
// bootstrap.servers has several addresses, the options dial through a Failover.
func Options(props map[string]string, fs vfs.FS) (opts []kgo.Opt, err error) {
	protocol := strings.ToUpper(props["security.protocol"])
	switch protocol {
	case "", "PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL":
	default:
		return nil, errors.New("invalid security.protocol: expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
	}
	dial, err := dialer(props, fs)
	if err != nil {
		return nil, err
	}
	if dial != nil {
		opts = append(opts, kgo.Dialer(dial))
	}
	if strings.HasPrefix(protocol, "SASL_") {
		mechanism, err := saslMechanism(props, fs)
		if err != nil {
			return nil, err
		}
		opts = append(opts, kgo.SASL(mechanism))
	}
	return opts, nil
}

// dialer returns nil if the default dialer of franz-go will do.
func dialer(props map[string]string, fs vfs.FS) (Dial, error) {
	dial, err := TLSDialer(props, fs)
	if err != nil {
		return nil, err
	}
	if servers := Servers(props["bootstrap.servers"]); len(servers) > 1 {
		return NewFailover(servers, orPlaintext(dial)).Dial, nil
	}
	if strings.EqualFold(props["sasl.mechanism"], mskIAM) || hasMSKTokens(props) {
		return repeatingLogins(orPlaintext(dial)), nil
	}
	return dial, nil
}

func orPlaintext(dial Dial) Dial {
	if dial == nil {
		return (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	return dial
}

// Servers splits a value of bootstrap.servers into addresses. As in Kafka, an address may start
// with a protocol such as "PLAINTEXT://", which is ignored.
func Servers(list string) (addrs []string) {
	for addr := range strings.SplitSeq(list, ",") {
		if _, rest, ok := strings.Cut(addr, "://"); ok {
			addr = rest
		}
		if addr = strings.TrimSpace(addr); addr != "" {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// Dial opens a connection, as net.Dialer.DialContext does.
type Dial = func(ctx context.Context, network, addr string) (net.Conn, error)

// TLSDialer returns a dialer for the ssl.* properties, which are the same as a listener's. Each
// connection uses the files as they are then. It returns nil if security.protocol does not use TLS.
func TLSDialer(props map[string]string, fs vfs.FS) (Dial, error) {
	if !strings.HasSuffix(strings.ToUpper(props["security.protocol"]), "SSL") {
		return nil, nil
	}
	store, err := TLSStore(props, fs)
	if err != nil {
		return nil, err
	}
	return store.Dial, nil
}

// TLSStore loads the files of the ssl.* properties, for any protocol.
func TLSStore(props map[string]string, fs vfs.FS) (*cert.Store, error) {
	all := config.Default()
	for key, value := range props {
		if strings.HasPrefix(key, "ssl.") {
			all[key] = value
		}
	}
	settings, _, err := config.Load(all)
	if err != nil {
		return nil, err
	}
	return cert.FollowClient(fs, settings, "client")
}

// saslMechanism returns the mechanism that sasl.mechanism and sasl.jaas.config describe.
func saslMechanism(props map[string]string, fs vfs.FS) (sasl.Mechanism, error) {
	mechanism := strings.ToUpper(props["sasl.mechanism"])
	if mechanism == "" &&
		(props["sasl.kerberos.service.name"] != "" || strings.Contains(props["sasl.jaas.config"], "Krb5LoginModule")) {
		mechanism = config.GSSAPI // Kafka's default
	}
	switch mechanism {
	case config.Plain, config.ScramSHA256, config.ScramSHA512:
	case config.OAuthBearer:
		if hasMSKTokens(props) {
			return mskTokens(props, fs)
		}
		return oauthBearer(props, fs)
	case mskIAM:
		return mskSignatures(props, fs)
	case config.GSSAPI:
		return newGSSAPI(props, fs)
	case "":
		return nil, fmt.Errorf("sasl.mechanism is not set: expected %s", mechanisms)
	default:
		return nil, fmt.Errorf("unsupported sasl.mechanism %q: expected %s", props["sasl.mechanism"], mechanisms)
	}
	m, err := loginModule(props, mechanism, fs)
	if err != nil {
		return nil, err
	}
	if m == nil {
		return nil, errors.New("sasl.jaas.config is missing: it must contain the username and password")
	}
	user := m.Options["username"]
	password := m.Options["password"]
	if user == "" || password == "" {
		return nil, errors.New("sasl.jaas.config: the options username and password are required")
	}
	auth := scram.Auth{User: user, Pass: password, IsToken: strings.EqualFold(m.Options["tokenauth"], "true")}
	switch mechanism {
	case config.Plain:
		return plain.Auth{User: user, Pass: password}.AsMechanism(), nil
	case config.ScramSHA256:
		return auth.AsSha256Mechanism(), nil
	default:
		return auth.AsSha512Mechanism(), nil
	}
}
