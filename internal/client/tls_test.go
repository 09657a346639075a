package client_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

func orPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// An authority has a server that trusts only its clients, and that responds with their names.
type authority struct {
	*cert.CA
	url string
}

func (a authority) issue(name string) []byte {
	return orPanic(a.Issue(pkix.Name{CommonName: name}, []string{"127.0.0.1"}, time.Now(), time.Hour))
}

func newAuthority(t *testing.T, name string) authority {
	a := authority{CA: orPanic(cert.NewCA(name, time.Now(), time.Hour))}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.TLS.PeerCertificates[0].Subject.CommonName)
	}))
	pem := a.issue("server")
	server.TLS = &tls.Config{
		Certificates: []tls.Certificate{orPanic(tls.X509KeyPair(pem, pem))},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    x509.NewCertPool(),
	}
	server.TLS.ClientCAs.AddCert(a.Certificate)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	a.url = server.URL
	return a
}

func TestClientsFollowARotationOfTheCA(t *testing.T) {
	old := newAuthority(t, "old")
	next := newAuthority(t, "next")
	props := map[string]string{
		"security.protocol":       "SSL",
		"ssl.keystore.location":   "/key.pem",
		"ssl.truststore.location": "/ca.pem",
	}
	for name, secure := range map[string]func(vfs.FS) *http.Transport{
		"Kafka": func(fs vfs.FS) *http.Transport {
			return &http.Transport{DisableKeepAlives: true, DialTLSContext: orPanic(client.TLSDialer(props, fs))}
		},
		"HTTPS": func(fs vfs.FS) *http.Transport {
			return httptransport.New(httptransport.Options{TLS: orPanic(cert.FollowHTTPS(fs, props))})
		},
	} {
		fs := vfs.NewMem()
		write := func(file string, content []byte) {
			if err := vfs.WriteFileSync(fs, file, content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("/ca.pem", old.CertificatePEM())
		write("/key.pem", old.issue("first"))
		transport := secure(fs)
		expect := func(server authority, want string) {
			t.Helper()
			var got string
			if resp, err := (&http.Client{Transport: transport}).Get(server.url); err != nil {
				got = err.Error()
			} else {
				got = string(orPanic(io.ReadAll(resp.Body)))
				resp.Body.Close()
			}
			if !strings.Contains(got, want) {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
		expect(old, "first")
		expect(next, "unknown authority")

		write("/ca.pem", []byte("half written"))
		expect(old, "first")
		expect(next, "the changed TLS files are not in use: /ca.pem")

		write("/ca.pem", next.CertificatePEM())
		write("/key.pem", next.issue("second"))
		expect(next, "second")
		expect(old, "unknown authority")
	}
}
