package client

import (
	"context"
	"fmt"
	"net"
	"os"

	"github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/kerberos"
	"ottla.dev/ottla/internal/sys/vfs"
)

// javaSettings returns the Java system properties in KAFKA_OPTS, and their JAAS file.
func javaSettings(fs vfs.FS) config.JVM {
	return config.ReadJVM(config.Sources{
		Env:      os.LookupEnv,
		ReadFile: func(name string) ([]byte, error) { return vfs.ReadFile(fs, name, config.MaxFile) },
	})
}

// loginModule returns the module in sasl.jaas.config, or else that of the JAAS file's KafkaClient
// section. It returns nil if there is neither.
func loginModule(props map[string]string, mechanism string, fs vfs.FS) (*config.LoginModule, error) {
	text := props["sasl.jaas.config"]
	if text == "" {
		return javaSettings(fs).ClientLogin(mechanism)
	}
	m, err := config.ParseJAAS(text)
	if err != nil {
		return nil, fmt.Errorf("sasl.jaas.config: %w", err)
	}
	return m, nil
}

// gssapi is the mechanism GSSAPI.
type gssapi struct{ initiator *kerberos.Initiator }

// newGSSAPI uses the keytab of a login module or of librdkafka's properties, and otherwise the
// ticket cache.
func newGSSAPI(props map[string]string, fs vfs.FS) (sasl.Mechanism, error) {
	cfg := kerberos.Config{
		FS: fs, System: javaSettings(fs).Properties, Service: props["sasl.kerberos.service.name"],
		Options: map[string]string{
			"keyTab": props["sasl.kerberos.keytab"], "principal": props["sasl.kerberos.principal"],
		},
	}
	m, err := loginModule(props, config.GSSAPI, fs)
	if err != nil {
		return nil, err
	}
	if m != nil {
		cfg.Options = m.Options
	}
	initiator, err := kerberos.NewInitiator(cfg)
	return gssapi{initiator}, err
}

func (gssapi) Name() string { return config.GSSAPI }

func (g gssapi) Authenticate(ctx context.Context, addr string) (sasl.Session, []byte, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, nil, err
	}
	c, err := g.initiator.Begin(ctx, host)
	if err != nil {
		return nil, nil, err
	}
	first, _, err := c.Next(nil)
	return gssapiSession{c}, first, err
}

type gssapiSession struct{ client *kerberos.Client }

func (s gssapiSession) Challenge(challenge []byte) (done bool, msg []byte, err error) {
	msg, done, err = s.client.Next(challenge)
	return done, msg, err
}
