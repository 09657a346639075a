package ottlas3_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"ottla.dev/ottla"
	"ottla.dev/ottla/ottlas3"
)

func TestNodeWithAnS3StoreNeedsTheClient(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "password")
	empty := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "<ListBucketResult></ListBucketResult>") // a new cluster looks for earlier backups
	}))
	defer empty.Close()
	cfg := ottla.Config{Properties: map[string]string{
		"log.dirs":            t.TempDir(),
		"listeners":           "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
		"ottla.http.listener": "",
		"ottla.tier.url":      "s3://bucket",
		"ottla.tier.endpoint": empty.URL,
	}}
	if _, err := ottla.Open(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "Config.S3") {
		t.Fatalf("without the client: %v", err)
	}
	cfg.S3 = ottlas3.Client()
	n, err := ottla.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
