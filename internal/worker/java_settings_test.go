package worker_test

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

const javaURL = worker.JavaPrefix + "url"

func TestInvalidJavaProperties(t *testing.T) {
	for setting, want := range map[string]string{
		"url=java:8083":                "expected http://host:port",
		"url=http://java?x":            "expected http://host:port",
		"url=http://me:s3cr@java:8083": "must not contain credentials",
		"password=s3cr":                "must be set together",
		"timeout.ms=0":                 "must be between",
	} {
		name, value, _ := strings.Cut(setting, "=")
		cfg := workertest.Config(props{worker.JavaPrefix + name: value}, (&rig{}).plugins())
		_, err := worker.Open(t.Context(), cfg)
		if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, "s3cr") {
			t.Errorf("%s: %v", setting, err)
		}
	}
}

// The URL leads through TLS and a check of the credentials to the worker itself.
func TestAJavaURLThatLeadsToOttlaDoesNotLoop(t *testing.T) {
	r := newRig(t)
	plain := r.start()
	expectAt(t, plain.URL, "PUT /connectors/j/config", `{"connector.class":"com.example.Mine"}`, 400, javaURL)
	expectAt(t, plain.URL, "PUT /connectors/j/config",
		`{"connector.class":"Counter","transforms":"t","transforms.t.type":"com.example.Mine"}`, 400, javaURL)
	plain.Stop()

	front := testbed.Intercept(t, plain.URL)
	secure := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "ottla" || password != "s3cret" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		testbed.Forward(t, front.URL).ServeHTTP(w, r)
	}))
	t.Cleanup(secure.Close)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	w := r.start(
		javaURL, secure.URL,
		worker.JavaPrefix+"user", "ottla",
		worker.JavaPrefix+"password", "s3cret",
		worker.JavaPrefix+"timeout.ms", "60000",
		worker.JavaPrefix+"ssl.truststore.type", "PEM",
		worker.JavaPrefix+"ssl.truststore.certificates", string(certificate),
	)
	front.Set(func(rw http.ResponseWriter, r *http.Request, _ http.Handler) {
		testbed.Forward(t, w.URL).ServeHTTP(rw, r)
	})

	const cause = "it is an Ottla worker"
	expectAt(t, w.URL, "PUT /connectors/j/config", `{"connector.class":"Countre"}`, 503, cause, "did you mean")
	expectAt(t, w.URL, "PUT /connectors/own/config", toJSON(counter()), 201, `"runtime":"ottla"`)
	expectAt(t, w.URL, "GET /connectors", "", 200, `["own"]`)
	expectAt(t, w.URL, "GET /", "", 200, cause)
}

// expectAt sends a request such as "GET /connectors", and returns the body of its response.
func expectAt(t *testing.T, url, request, body string, code int, parts ...string) string {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	got, text := call(t, url, method, path, body)
	if got != code {
		t.Fatalf("%s: got %d, want %d: %.2000s", request, got, code, text)
	}
	contains(t, text, parts...)
	return text
}
