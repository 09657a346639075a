package sasl

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

// set is a JWK set with one key, of RFC 8037's appendix A.2.
const set = `{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}`

func TestRedirectFromHTTPSToHTTPIsRejected(t *testing.T) {
	show := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(set)) })
	plain := httptest.NewServer(show)
	secure := httptest.NewTLSServer(show)
	defer plain.Close()
	defer secure.Close()
	for _, c := range []struct {
		from  func(http.Handler) *httptest.Server
		to    string
		taken bool
	}{
		{httptest.NewTLSServer, plain.URL, false},
		{httptest.NewTLSServer, secure.URL, true},
		{httptest.NewServer, plain.URL, true}, // HTTP to HTTP is not a downgrade
	} {
		first := c.from(http.RedirectHandler(c.to, http.StatusFound))
		u, err := url.Parse(first.URL)
		if err != nil {
			t.Fatal(err)
		}
		trusting := secure.Client().Transport.(*http.Transport).TLSClientConfig // trusts httptest's certificate
		k := &keySet{url: u, tls: func() (*tls.Config, error) { return trusting, nil }}
		text, err := k.read(t.Context())
		if taken := err == nil && string(text) == set; taken != c.taken {
			t.Errorf("from %s to %s: %q, %v", first.URL, c.to, text, err)
		}
		first.Close()
	}
}

// FuzzKeys checks that parsing any JWKS response returns keys or an error, and never panics.
func FuzzKeys(f *testing.F) {
	f.Add([]byte(set))
	f.Add([]byte(
		`{"keys":[{"kty":"RSA","kid":"r","n":"AQAB","e":"AQAB"},{"kty":"EC","crv":"P-256","kid":"e","x":"AA",` +
			`"y":"AA"},{"kty":"oct","k":"AA"}]}`))
	f.Add([]byte(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":"AA"},{"kty":"RSA","x5c":["AA"]},null,7]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if keys, err := parseKeys(text); err == nil && len(keys) == 0 {
			t.Fatal("neither keys nor an error")
		}
	})
}
