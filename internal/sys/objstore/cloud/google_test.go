package cloud

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestGoogleTokensOfTheWorker(t *testing.T) {
	metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"access_token": "machine", "expires_in": 3600}`)
	}))
	defer metadata.Close()
	const google = "https://biglake.googleapis.com/iceberg/v1/restcatalog" // only compared, and never requested
	for _, c := range []struct{ uri, offered, want string }{
		{google, "true", "machine<nil>"},
		{google, "", identityVariable},
		{"https://googleapis.com.localhost", "true", staysInCloud},
	} {
		env := map[string]string{identityVariable: c.offered, "GCE_METADATA_HOST": metadata.Listener.Addr().String()}
		worker := Connector{Getenv: func(name string) string { return env[name] }}
		token := ""
		tokens, err := worker.GoogleTokens(map[string]string{"uri": c.uri})
		if err == nil {
			token, err = tokens(t.Context())
		}
		if got := fmt.Sprint(token, err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
