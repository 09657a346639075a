package httpclient

import (
	"compress/gzip"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/keystore"
	"ottla.dev/ottla/internal/security/cert"
)

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func do(t *testing.T, o Options, r Request) (*Response, error) {
	o.ConnectTimeout = time.Minute
	if o.Timeout == 0 {
		o.Timeout = time.Minute
	}
	c := New(o)
	defer c.Close()
	r.Method = "POST"
	r.MaxResponse = 1000
	return c.Do(t.Context(), r)
}

func TestRedirectsAreNotFollowed(t *testing.T) {
	other := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") })
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, other, http.StatusTemporaryRedirect)
	})
	resp, err := do(t, Options{}, Request{URL: url, Body: []byte("x")})
	if err != nil || resp.OK() || !strings.Contains(resp.Err().Error(), "not followed") {
		t.Errorf("got %v, %v", resp, err)
	}
}

func TestErrorsContainNoSecrets(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery != "" {
			panic(http.ErrAbortHandler)
		}
		_, password, _ := r.BasicAuth()
		http.Error(w, fmt.Sprintln("bad", r.Header.Get("Authorization"), password, "other"), http.StatusUnauthorized)
	})
	resp, err := do(t, Options{}, Request{
		URL:     url + "/path",
		Header:  http.Header{"Authorization": {BasicAuth("u", "hunter2")}},
		Secrets: []string{"other"},
	})
	want := "HTTP 401 Unauthorized from " + url + ": bad [hidden] [hidden] [hidden]"
	if err != nil || resp.Err().Error() != want {
		t.Fatalf("got %v, %v", resp, err)
	}
	for _, u := range []string{url + "/hunter2?key=hunter2", url + "/%hunter2"} {
		if _, err = do(t, Options{}, Request{URL: u}); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("got %v", err)
		}
	}
}

func TestResponseIsBoundedAfterDecompression(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		_, _ = z.Write(make([]byte, 100_000))
		_ = z.Close()
	})
	if resp, err := do(t, Options{}, Request{URL: url}); err != nil || !resp.Truncated || len(resp.Body) != 1000 {
		t.Errorf("got %v, %v", resp, err)
	}
}

func TestSilentServerTimesOut(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/body" {
			w.(http.Flusher).Flush()
		}
		<-r.Context().Done()
	})
	for _, path := range []string{"/header", "/body"} {
		_, err := do(t, Options{Timeout: 20 * time.Millisecond}, Request{URL: url + path})
		if err == nil || !strings.Contains(err.Error(), "timeout") {
			t.Errorf("%s: got %v", path, err)
		}
	}
}

func TestProxyComesOnlyFromTheOptions(t *testing.T) {
	target := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "direct") })
	address := serve(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.RequestURI, " ", r.Header.Get("Proxy-Authorization"))
	})
	proxy, err := Proxy(address, 0, "u", "p")
	if err != nil {
		t.Fatal(err)
	}
	if resp, err := do(t, Options{Proxy: proxy}, Request{URL: target + "/x"}); err != nil ||
		string(resp.Body) != target+"/x Basic dTpw" {
		t.Errorf("got %v, %v", resp, err)
	}
	// Go never uses the environment's proxy for a loopback address, so this request is not sent.
	t.Setenv("HTTP_PROXY", address)
	if u, err := New(Options{}).transport.Proxy(httptest.NewRequest(
		"GET", "http://service.invalid/", nil,
	)); u != nil || err != nil {
		t.Errorf("got the proxy %v, %v", u, err)
	}
}

type denyingHost struct{ connect.Host }

func (denyingHost) Path(string) (string, error) { return "", errors.New("access is denied") }

func TestTLSFromProperties(t *testing.T) {
	ca, err := cert.NewCA("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	pem, err := ca.Issue(pkix.Name{CommonName: "peer"}, []string{"other.invalid"}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	dir, _ := filepath.EvalSymlinks(t.TempDir())
	key := filepath.Join(dir, "key.pem")
	trust := filepath.Join(dir, "ca.pem")
	pair, err := tls.X509KeyPair(pem, pem)
	if err := errors.Join(
		err, os.WriteFile(key, pem, 0o600), os.WriteFile(trust, ca.CertificatePEM(), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.TLS.PeerCertificates[0].Subject.CommonName)
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{
		Certificates: []tls.Certificate{pair},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    x509.NewCertPool(),
	}
	server.TLS.ClientCAs.AddCert(ca.Certificate)
	server.StartTLS()
	defer server.Close()
	for _, c := range []struct{ trust, algorithm, want string }{
		{trust, "", "peer"}, {trust, "https", "IP SANs"}, {"", "", "x509"},
	} {
		env := connecttest.Env(t, keystore.ClientProperties("p."), map[string]string{
			"p.ssl.keystore.location":                 key,
			"p.ssl.keystore.type":                     "PEM",
			"p.ssl.truststore.location":               c.trust,
			"p.ssl.truststore.type":                   "PEM",
			"p.ssl.endpoint.identification.algorithm": c.algorithm,
		})
		store, err := keystore.OpenClient(env, "p.", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := do(t, Options{TLS: store}, Request{URL: server.URL})
		if err == nil && string(resp.Body) != c.want || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, %v", c, resp, err)
		}
		env.Host = denyingHost{}
		if _, err := keystore.OpenClient(env, "p.", nil); err == nil || !strings.Contains(err.Error(), "denied") {
			t.Errorf("got %v for a path that is not allowed", err)
		}
	}
}

// serveWithNewCA starts a server that responds with the client's name, and writes that client's files to dir.
func serveWithNewCA(t *testing.T, dir, name string) string {
	ca, err := cert.NewCA(name, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	pem, err := ca.Issue(pkix.Name{CommonName: name + " peer"}, []string{"127.0.0.1"}, time.Now(), time.Hour)
	pair, pairErr := tls.X509KeyPair(pem, pem)
	keyErr := os.WriteFile(filepath.Join(dir, "key.pem"), pem, 0o600)
	trustErr := os.WriteFile(filepath.Join(dir, "ca.pem"), ca.CertificatePEM(), 0o600)
	if err := errors.Join(err, pairErr, keyErr, trustErr); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.TLS.PeerCertificates[0].Subject.CommonName)
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.URL
}

func TestTLSFilesAreReloaded(t *testing.T) {
	dir := t.TempDir()
	old := serveWithNewCA(t, dir, "old")
	keys, err := keystore.OpenClient(connecttest.Env(t, keystore.ClientProperties(""), map[string]string{
		"ssl.keystore.location":   filepath.Join(dir, "key.pem"),
		"ssl.keystore.type":       "PEM",
		"ssl.truststore.location": filepath.Join(dir, "ca.pem"),
		"ssl.truststore.type":     "PEM",
	}), "", nil)
	if err != nil {
		t.Fatal(err)
	}
	c := New(Options{TLS: keys, ConnectTimeout: time.Minute, Timeout: time.Minute})
	defer c.Close()
	resp, err := c.Do(t.Context(), Request{URL: serveWithNewCA(t, dir, "new"), MaxResponse: 100})
	if err != nil || string(resp.Body) != "new peer" {
		t.Fatalf("after the rotation: got %v, %v", resp, err)
	}
	if _, err := c.Do(t.Context(), Request{URL: old}); err == nil {
		t.Error("the removed CA is still trusted")
	}
	keys.TrustAll = true
	if _, err := c.Do(t.Context(), Request{URL: old}); err != nil {
		t.Errorf("with TrustAll: %v", err)
	}
}

func TestDelay(t *testing.T) {
	now := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	for header, want := range map[string]time.Duration{
		"": time.Second, "0": time.Second, "soon": time.Second, "7": 7 * time.Second, "86400": 5 * time.Minute,
		"Wed, 01 Jan 2020 00:00:30 GMT": 30 * time.Second,
	} {
		got := (Backoff{Initial: time.Second, Constant: true}).Delay(5,
			&Response{Header: http.Header{"Retry-After": {header}}}, now)
		if got != want {
			t.Errorf("Retry-After %q: got %v, want %v", header, got, want)
		}
	}
	for retry, most := range map[int]time.Duration{0: time.Second, 3: 8 * time.Second, 1 << 30: maxGrowth} {
		if got := (Backoff{Initial: time.Second}).Delay(retry, nil, now); got < most/2 || got > most {
			t.Errorf("retry %d: got %v, want half of %v or more", retry, got, most)
		}
	}
}
