package rest

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memstore"
)

// throttledUntil is a transport to a catalog that rejects the requests before a time.
type throttledUntil time.Time

func (until throttledUntil) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if time.Now().Before(time.Time(until)) {
		w.Header().Set("Retry-After", "30")
		w.WriteHeader(http.StatusTooManyRequests)
	}
	return w.Result(), nil
}

func TestRetryAfterIsObeyed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := New(map[string]string{"uri": "http://127.0.0.1"}, Options{})
		if err != nil {
			t.Fatal(err)
		}
		c.http.Transport = throttledUntil(time.Now().Add(30 * time.Second))
		if err := c.call(t.Context(), http.MethodPost, "http://127.0.0.1/v1/namespaces", nil, nil); err != nil {
			t.Error(err)
		}
	})
}

func TestIcebergCatalogAsksForEncryption(t *testing.T) {
	var got objstore.Location
	storage := iceberg.Storage{OpenBucket: func(at objstore.Location, _ map[string]string) (objstore.Store, error) {
		got = at
		return memstore.New(), nil
	}}
	write := func(kind string) error {
		files := iceberg.NewFileIO(storage, map[string]string{"s3.sse.type": kind, "s3.sse.key": "alias/payroll"})
		return files.WriteFile(t.Context(), "s3://bucket/k", nil)
	}
	if err := write("kms"); err != nil || got.SSEAlgorithm != objstore.SSEKMS || got.SSEKMSKeyID != "alias/payroll" {
		t.Errorf("wrote to %+v: %v", got, err)
	}
	if write("custom") == nil {
		t.Error("a file was written without the customer's key")
	}
}
