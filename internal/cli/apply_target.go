package cli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
)

// applyTarget holds the flags that select a cluster and its services.
type applyTarget struct {
	command.Cluster
	registryURL string
	connectURL  string
}

func (t *applyTarget) flags(cmd *cobra.Command) {
	t.Cluster.AddFlags(cmd)
	flags := cmd.Flags()
	flags.StringVar(&t.registryURL, "registry", "", "`URL` of the schema registry (environment: OTTLA_REGISTRY_URL)")
	flags.StringVar(&t.connectURL, "connect", "", "`URL` of a Connect worker (environment: OTTLA_CONNECT_URL)")
}

func (t *applyTarget) registry() command.Endpoint {
	return t.Endpoint(t.registryURL, serviceaddr.RegistryURLEnv)
}

func (t *applyTarget) worker() command.Endpoint {
	return t.Endpoint(t.connectURL, serviceaddr.ConnectURLEnv)
}

// stallTimeoutFactor is how many times --timeout a change may take to become visible.
const stallTimeoutFactor = 4

// open returns the cluster, whose client the caller must close.
func (t *applyTarget) open(h command.Host) (*apply.Cluster, error) {
	client, err := t.Client()
	if err != nil {
		return nil, err
	}
	file := t.Resolved()
	c := &apply.Cluster{Client: client, Timeout: t.Timeout, StallTimeout: stallTimeoutFactor * t.Timeout}
	c.Principal, c.Login = identity(file.Props)
	if config.UsesSASL(securityProtocol(file.Props)) {
		c.ConnectAs = func(mechanism sasl.Mechanism) (*kgo.Client, error) { return t.ConnectAs(file, mechanism) }
	}
	if services, ok := h.Services.(command.ApplyServices); ok {
		warned := map[string]bool{}
		services.AddServices(c, command.ApplyEndpoints{
			Registry: t.registry(),
			Connect:  t.worker(),
			Client: func(opts ...kgo.Opt) (*kgo.Client, error) {
				return t.Client(append(opts, kgo.BrokerMaxReadBytes(2*command.MaxRequestBytes))...)
			},
			Warn: func(text string) {
				if !warned[text] {
					h.Warn("%s", text)
				}
				warned[text] = true
			},
		})
	}
	return c, nil
}

func securityProtocol(props map[string]string) string {
	return strings.ToUpper(cmp.Or(props["security.protocol"], "PLAINTEXT"))
}

// identity returns the principal that a client's properties give it by Kafka's default rules, or "" if only the broker
// knows it. It also returns the SCRAM credential that the client logs in with, if any.
func identity(props map[string]string) (principal string, login plan.Credential) {
	protocol := securityProtocol(props)
	if !config.UsesSASL(protocol) {
		return certificatePrincipal(props), login
	}
	module, err := config.ParseJAAS(props["sasl.jaas.config"])
	if err != nil || module.Options["username"] == "" || strings.EqualFold(module.Options["tokenauth"], "true") {
		return "", login
	}
	user := module.Options["username"]
	if mechanism := strings.ToUpper(props["sasl.mechanism"]); strings.HasPrefix(mechanism, "SCRAM-") {
		login = plan.Credential{User: user, Mechanism: mechanism}
	}
	return model.Principal{Type: model.UserPrincipal, Name: user}.String(), login
}

func certificatePrincipal(props map[string]string) string {
	if !config.UsesTLS(securityProtocol(props)) {
		return model.Anonymous().String()
	}
	settings, err := config.ClientSSL(props)
	if err != nil {
		return ""
	}
	store, err := cert.Open(vfs.OS(), settings, "")
	if err != nil {
		return ""
	}
	var state tls.ConnectionState
	if leaf := store.Leaf(); leaf != nil {
		state.PeerCertificates = []*x509.Certificate{leaf}
	}
	principal, err := store.Principal(&state)
	if err != nil {
		return ""
	}
	return principal.String()
}
