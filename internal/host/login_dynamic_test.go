package host

import (
	"crypto/tls"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/wait"
)

// The worker has a certificate, which gives it a principal only once the listener starts to request one.
func TestServiceDoesNotLendAPrincipalThatItGetsLater(t *testing.T) {
	setup := securities()["SSL requested with everyone allowed"]
	setup.node["ssl.client.auth"] = "none"
	n := startGuardedNode(t, setup)
	s := n.worker(n.embed(nil, config.OttlaConnectEnable))
	n.visitor("127.0.0.1", "").expect(serves, s, "a guest that has its principal")

	options, err := clientOptions(merged(n.client, Properties{"bootstrap.servers": n.Addr("L0")}))
	noError(t, err)
	cl, err := kgo.NewClient(options...)
	noError(t, err)
	defer cl.Close()
	change := []kadm.AlterConfig{{Name: "listener.name.l0.ssl.client.auth", Value: new("requested")}}
	altered, err := kadm.NewClient(cl).AlterBrokerConfigs(t.Context(), change, int32(n.host.Settings.NodeID()))
	noError(t, err)
	if altered[0].Err != nil {
		t.Fatalf("%v: %s", altered[0].Err, altered[0].ErrMessage)
	}
	wait.Until(t, "the listener to request certificates", func() bool {
		return clientAuth(n.host, config.Listener{Name: "L0"}) != tls.NoClientCert
	})
	n.allow("service", "*")
	n.visitor("127.0.0.2", "").expect(rejects, s, "a guest") // the rights of the first address are still cached
}
