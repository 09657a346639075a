package cli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
)

// ApplyServices are the methods of the full build's Services that `ottla apply` and `ottla export` use.
type ApplyServices interface {
	// AddServices gives a cluster its registry, Connect and SQL. None of them connects before it is used.
	AddServices(cluster *apply.Cluster, endpoints ApplyEndpoints)
	// ParseView is manifest.Sources.ParseView.
	ParseView(statement string) (manifest.View, error)
}

// ApplyEndpoints says how to reach the services of a cluster.
type ApplyEndpoints struct {
	Registry Endpoint
	Connect  Endpoint
	Client   func(...kgo.Opt) (*kgo.Client, error)
	Warn     func(text string)
}

// applyTarget holds the flags that select a cluster and its services.
type applyTarget struct {
	cluster
	registryURL string
	connectURL  string
}

func (t *applyTarget) flags(cmd *cobra.Command) {
	t.cluster.flags(cmd)
	flags := cmd.Flags()
	flags.StringVar(&t.registryURL, "registry", "", "`URL` of the schema registry (environment: OTTLA_REGISTRY_URL)")
	flags.StringVar(&t.connectURL, "connect", "", "`URL` of a Connect worker (environment: OTTLA_CONNECT_URL)")
}

func (t *applyTarget) registry() Endpoint { return t.endpoint(t.registryURL, RegistryURLEnv) }
func (t *applyTarget) worker() Endpoint   { return t.endpoint(t.connectURL, ConnectURLEnv) }

// stallTimeoutFactor is how many times --timeout a change may take to become visible.
const stallTimeoutFactor = 4

// open returns the cluster, whose client the caller must close.
func (t *applyTarget) open(h Host) (*apply.Cluster, error) {
	client, err := t.client()
	if err != nil {
		return nil, err
	}
	file := t.Resolved()
	c := &apply.Cluster{Client: client, Timeout: t.timeout, StallTimeout: stallTimeoutFactor * t.timeout}
	c.Principal, c.Login = identity(file.props)
	if config.UsesSASL(securityProtocol(file.props)) {
		c.ConnectAs = func(mechanism sasl.Mechanism) (*kgo.Client, error) { return t.connectAs(file, mechanism) }
	}
	if services, ok := h.Services.(ApplyServices); ok {
		warned := map[string]bool{}
		services.AddServices(c, ApplyEndpoints{
			Registry: t.registry(),
			Connect:  t.worker(),
			Client: func(opts ...kgo.Opt) (*kgo.Client, error) {
				return t.client(append(opts, kgo.BrokerMaxReadBytes(2*maxRequestBytes))...)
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

// connectAs returns a client without the command's own login, and without the hooks that explain its failures.
func (c *cluster) connectAs(file *clientConfig, mechanism sasl.Mechanism) (*kgo.Client, error) {
	seeds, err := seedBrokers(c.servers)
	if err != nil {
		return nil, err
	}
	failover := client.NewFailover(seeds, c.dialer(file, seeds))
	return kgo.NewClient(
		kgo.SeedBrokers(failover.Live(c.timeout/shareOfTimeout)...),
		kgo.ClientID("ottla-password-check"),
		kgo.Dialer(failover.Dial),
		kgo.SASL(mechanism),
		kgo.RetryTimeout(c.timeout),
		kgo.MetadataMinAge(10*time.Millisecond),
	)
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
