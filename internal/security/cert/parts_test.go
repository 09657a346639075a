package cert_test

import (
	"crypto/x509/pkix"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/security/cert"
)

const day = 24 * time.Hour

func caFor(t *testing.T, name string, from time.Time, lifetime time.Duration) *cert.CA {
	t.Helper()
	ca, err := cert.NewCA(name, from, lifetime)
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func keystoreFor(t *testing.T, ca *cert.CA, name string, lifetime time.Duration) []byte {
	t.Helper()
	keystore, err := ca.Issue(pkix.Name{CommonName: name}, []string{"localhost"}, time.Now(), lifetime)
	if err != nil {
		t.Fatal(err)
	}
	return keystore
}

func statesOf(parts []condition.Part) string {
	var states []string
	for _, p := range parts {
		states = append(states, fmt.Sprintf("%s %s", p.Name, p.State))
	}
	return strings.Join(states, ", ")
}

func TestCertificatesAreJudgedByTheirLifetime(t *testing.T) {
	now := time.Now()
	ca := caFor(t, "ca", now.Add(-day), 3650*day)
	for _, c := range []struct {
		lifetime, age time.Duration
		want          condition.State
	}{
		{365 * day, 330 * day, condition.Working},
		{365 * day, 350 * day, condition.Degraded},
		{day, 17 * time.Hour, condition.Working},
		{day, 21 * time.Hour, condition.Degraded},
		{day, 25 * time.Hour, condition.Failed},
		{day, -2 * time.Hour, condition.Failed},
	} {
		files := map[string][]byte{"/node.pem": keystoreFor(t, ca, "node", c.lifetime), "/ca.pem": ca.CertificatePEM()}
		store, err := cert.Open(disk(t, files), settings(t, nil), "SSL")
		if err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("CN=node %s, CN=ca working", c.want)
		if got := statesOf(store.Parts(now.Add(c.age))); got != want {
			t.Errorf("after %v of %v: %s, want %s", c.age, c.lifetime, got, want)
		}
	}
}

func TestAnExpiringCANamesTheCommandThatReplacesIt(t *testing.T) {
	ca := caFor(t, "ca", time.Now().Add(-3640*day), 3650*day)
	files := map[string][]byte{"/node.pem": keystoreFor(t, ca, "node", day), "/ca.pem": ca.CertificatePEM()}
	p := open(t, disk(t, files), nil).Parts(time.Now())[1]
	if p.State != condition.Degraded || !strings.Contains(p.Fix, "ottla init DIR --replace-ca trust") {
		t.Errorf("the CA is %s, with the fix %q", p.State, p.Fix)
	}
}

func TestOnlyTheCAsThatMatterAreListed(t *testing.T) {
	now := time.Now()
	own := caFor(t, "own", now, 100*day)
	expired := caFor(t, "clients", now.Add(-10*day), day).CertificatePEM()
	successor := caFor(t, "clients", now, 200*day).CertificatePEM()
	bundle := slices.Concat(own.CertificatePEM(), expired)
	for i := range 12 {
		bundle = append(bundle, caFor(t, fmt.Sprint("public ", i), now.Add(-10*day), day).CertificatePEM()...)
	}
	for name, c := range map[string]struct {
		truststore []byte
		clientAuth string
		age        time.Duration
		want       string
	}{
		"the issuer has expired":   {own.CertificatePEM(), "none", 101 * day, "CN=own failed"},
		"clients are not checked":  {expired, "none", 0, "CN=own working"},
		"no client can be checked": {expired, "required", 0, "CN=own working, CN=clients failed"},
		"a bundle of public CAs":   {bundle, "required", 0, "CN=own working"},
		"a client CA has a successor": {
			slices.Concat(expired, successor), "required", 0, "CN=own working, CN=clients working",
		},
		"one client CA has expired": {
			slices.Concat(own.CertificatePEM(), expired), "required", 0, "CN=own working, CN=clients degraded",
		},
	} {
		files := map[string][]byte{"/node.pem": keystoreFor(t, own, "node", 365*day), "/ca.pem": c.truststore}
		store, err := cert.Open(disk(t, files), settings(t, map[string]string{"ssl.client.auth": c.clientAuth}), "SSL")
		if err != nil {
			t.Fatal(err)
		}
		if got := statesOf(store.Parts(now.Add(c.age))[1:]); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestAFailedReloadIsReportedUntilTheFileIsCorrected(t *testing.T) {
	ca := caFor(t, "ca", time.Now(), 100*day)
	original := keystoreFor(t, ca, "node", 50*day)
	fs := disk(t, map[string][]byte{"/node.pem": original, "/ca.pem": ca.CertificatePEM()})
	props := settings(t, nil)
	store, err := cert.Open(fs, props, "SSL")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		keystore    []byte
		want        condition.State
		blocksStart bool
	}{
		{[]byte("garbage"), condition.Degraded, true},
		{keystoreFor(t, ca, "another", 50*day), condition.Degraded, false},
		{original, condition.Working, false},
	} {
		write(t, fs, "/node.pem", c.keystore)
		for range 2 { // only the first call returns the error
			_, _ = store.Refresh(props)
			if p := store.Parts(time.Now())[0]; p.State != c.want || p.BlocksStart != c.blocksStart {
				t.Errorf("got %+v, want %s and BlocksStart %v", p, c.want, c.blocksStart)
			}
		}
	}
}
