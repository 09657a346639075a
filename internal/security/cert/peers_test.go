package cert_test

import (
	"crypto/x509/pkix"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/security/cert"
)

func TestCertificatesAreVerifiedAsPeersWould(t *testing.T) {
	ca := caFor(t, "ca", time.Now(), 100*day)
	otherCA := caFor(t, "other", time.Now(), 100*day)
	own := keystoreFor(t, ca, "node", 50*day)
	renamed := keystoreFor(t, ca, "renamed", 50*day)
	foreign := keystoreFor(t, otherCA, "node", 50*day)
	otherHost, err := ca.Issue(pkix.Name{CommonName: "n3"}, []string{"n3"}, time.Now(), 50*day)
	if err != nil {
		t.Fatal(err)
	}
	key, err := otherCA.KeyPEM()
	if err != nil {
		t.Fatal(err)
	}
	selfSigned := slices.Concat(key, otherCA.CertificatePEM())

	brokers := cert.Peers{Host: "localhost", Dialed: true, Symmetric: true}
	callers := cert.Peers{Host: "localhost"}
	servers := cert.Peers{Dialed: true}
	anyHost := map[string]string{"ssl.endpoint.identification.algorithm": ""}
	mutual := map[string]string{"ssl.client.auth": "required"}
	bothCAs := map[string]string{"ssl.truststore.location": "/both.pem"}
	for name, c := range map[string]struct {
		peers       cert.Peers
		props       map[string]string
		first, then []byte
		want        condition.State
		blocksStart bool
	}{
		"a foreign CA":                    {callers, nil, own, foreign, condition.Failed, true},
		"a foreign CA from the start":     {brokers, nil, foreign, foreign, condition.Degraded, false},
		"a foreign CA, any host":          {brokers, anyHost, own, foreign, condition.Failed, true},
		"a foreign client certificate":    {servers, mutual, own, foreign, condition.Failed, true},
		"an unused client certificate":    {servers, nil, own, foreign, condition.Working, false},
		"another node's file":             {brokers, nil, own, otherHost, condition.Degraded, true},
		"another node's file, any host":   {brokers, anyHost, own, otherHost, condition.Degraded, false},
		"a new subject":                   {brokers, nil, own, renamed, condition.Degraded, false},
		"a repair that needs a restart":   {brokers, nil, otherHost, own, condition.Failed, false},
		"a listener for clients":          {cert.Peers{}, mutual, own, foreign, condition.Working, false},
		"a CA rotation":                   {brokers, bothCAs, own, foreign, condition.Working, false},
		"only the callers' CA is trusted": {callers, mutual, foreign, foreign, condition.Working, false},
		"the peers pin the certificate":   {brokers, anyHost, selfSigned, selfSigned, condition.Working, false},
	} {
		fs := disk(t, map[string][]byte{
			"/node.pem": c.first,
			"/ca.pem":   ca.CertificatePEM(),
			"/both.pem": slices.Concat(ca.CertificatePEM(), otherCA.CertificatePEM()),
		})
		props := settings(t, c.props)
		store, err := cert.Open(fs, props, "SSL")
		if err != nil {
			t.Fatal(name, err)
		}
		write(t, fs, "/node.pem", c.then)
		_, _ = store.Refresh(props) // the part has its error
		if p := store.PartsFor(c.peers, time.Now())[0]; p.State != c.want || p.BlocksStart != c.blocksStart {
			t.Errorf("%s: got %+v, want %s and BlocksStart %v", name, p, c.want, c.blocksStart)
		}
	}
}

func TestAWrongTruststoreIsNotBlamedOnTheCertificate(t *testing.T) {
	ca := caFor(t, "ca", time.Now(), 100*day)
	wrong := caFor(t, "other", time.Now(), 100*day).CertificatePEM()
	for name, first := range map[string][]byte{"from the start": wrong, "after a reload": ca.CertificatePEM()} {
		fs := disk(t, map[string][]byte{"/node.pem": keystoreFor(t, ca, "node", 50*day), "/ca.pem": first})
		props := settings(t, nil)
		store, err := cert.Open(fs, props, "SSL")
		if err != nil {
			t.Fatal(name, err)
		}
		write(t, fs, "/ca.pem", wrong)
		if _, err := store.Refresh(props); err != nil {
			t.Fatal(name, err)
		}
		p := store.PartsFor(cert.Peers{Host: "localhost", Dialed: true, Symmetric: true}, time.Now())[0]
		if !strings.Contains(p.Cause, "/ca.pem lacks its issuer") || !strings.HasPrefix(p.Fix, "add the issuer") {
			t.Errorf("%s: %+v", name, p)
		}
	}
}
