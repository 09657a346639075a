package objstore_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/s3"
	"ottla.dev/ottla/internal/test/testbed"
)

// partBytes is the smallest part that S3 accepts.
const partBytes = 5 << 20

// quickRetries suits tests without stalls.
var quickRetries = objstore.Policy{Timeout: time.Minute, Retries: 2, Backoff: time.Millisecond}

func openS3(t *testing.T, server testbed.S3, url string, policy objstore.Policy) objstore.Store {
	t.Helper()
	env := server.Env()
	options := s3.Options{Getenv: func(name string) string { return env[name] }, Policy: policy, PartBytes: partBytes}
	store, err := objstore.Open(nil, objstore.Location{URL: url, Endpoint: server.URL, Region: server.Region},
		options.Open)
	check(t, err)
	return store
}

func startProxy(t *testing.T) *testbed.FaultProxy {
	server := testbed.StartS3(t)
	server.MakeBucket(t, "bucket")
	return testbed.StartFaultProxy(t, server)
}

func TestS3OutlastsAFaultInEveryRequest(t *testing.T) {
	proxy := startProxy(t)
	for name, fault := range map[string]testbed.Fault{
		"503": testbed.SlowDown, "stall": testbed.Stall, "lost reply": testbed.LostReply,
		"stalled body": testbed.StalledBody, "broken body": testbed.BrokenBody,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			proxy := testbed.StartFaultProxy(t, proxy.S3)
			seen := map[string]bool{}
			proxy.Inject(func(r *http.Request) testbed.Fault {
				request := r.Method + r.URL.String()
				if seen[request] {
					return testbed.NoFault
				}
				seen[request] = true
				return fault
			})
			policy := objstore.Policy{Timeout: time.Second, Retries: 20, Backoff: time.Millisecond}
			store := openS3(t, proxy.S3, fmt.Sprint("s3://bucket/", fault), policy)
			data := noise(partBytes + 100)
			check(t, objstore.PutBytes(t.Context(), store, "large", data))
			check(t, objstore.PutBytes(t.Context(), store, "small", data[:100]))
			wantObject(t, store, "large", data)
			if got := keys(t, store, ""); !slices.Equal(got, []string{"large", "small"}) {
				t.Errorf("listed %q", got)
			}
			check(t, store.Delete(t.Context(), "large", "small"))
			if _, err := store.Stat(t.Context(), "small"); !errors.Is(err, objstore.ErrNotFound) {
				t.Errorf("after the deletion: %v", err)
			}
		})
	}
}

func TestS3RemovesUnfinishedUploads(t *testing.T) {
	proxy := startProxy(t)
	store := openS3(t, proxy.S3, "s3://bucket", quickRetries)
	aborts := 0
	failPut := func(abort testbed.Fault) {
		proxy.Inject(func(r *http.Request) testbed.Fault {
			if r.Method == http.MethodDelete {
				aborts++
				return abort
			}
			if r.URL.Query().Get("partNumber") == "2" {
				return testbed.Denied
			}
			return testbed.NoFault
		})
	}
	sweep := func(prefix string, age time.Duration, want int) {
		t.Helper()
		failPut(testbed.NoFault)
		aborts = 0
		check(t, store.AbortUploads(t.Context(), prefix, time.Now().Add(-age)))
		proxy.Inject(nil)
		if aborts != want {
			t.Errorf("aborted %d uploads under %q that are older than %v, want %d", aborts, prefix, age, want)
		}
	}
	failPut(testbed.NoFault)
	wantError(t, objstore.PutBytes(t.Context(), store, "a/k", noise(partBytes+1)), "s3:PutObject")
	sweep("", -time.Hour, 0) // Put has done it

	failPut(testbed.SlowDown)
	wantError(t, objstore.PutBytes(t.Context(), store, "a/k", noise(partBytes+1)), "s3:PutObject")
	sweep("a/", time.Hour, 0)
	sweep("b/", -time.Hour, 0)
	sweep("a/", -time.Hour, 1)
	sweep("a/", -time.Hour, 0)
}

func TestS3DeletesOneByOneIfItMust(t *testing.T) {
	proxy := startProxy(t)
	proxy.Inject(func(r *http.Request) testbed.Fault {
		if r.URL.Query().Has("delete") {
			return testbed.Unsupported
		}
		return testbed.NoFault
	})
	store := openS3(t, proxy.S3, "s3://bucket", quickRetries)
	for range 2 {
		check(t, objstore.PutBytes(t.Context(), store, "a", nil))
		check(t, store.Delete(t.Context(), "missing", "a"))
	}
	if left := keys(t, store, ""); len(left) > 0 || proxy.Injected()[testbed.Unsupported] != 1 {
		t.Errorf("left %q after the faults %v", left, proxy.Injected())
	}
}

func TestS3ErrorsNameTheRemedy(t *testing.T) {
	proxy := startProxy(t)
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	for want, change := range map[string]func(server *testbed.S3, url *string){
		"create the bucket other":          func(_ *testbed.S3, url *string) { *url = "s3://other" },
		"check the AWS credentials":        func(s *testbed.S3, _ *string) { s.SecretKey = "wrong" },
		"AWS_SECRET_ACCESS_KEY is not set": func(s *testbed.S3, _ *string) { s.SecretKey = "" },
		"no AWS credentials":               func(s *testbed.S3, _ *string) { s.AccessKey = "" },
		"set ottla.tier.region to":         func(s *testbed.S3, _ *string) { s.Region = "eu-west-1" },
		"check that the store is running": func(s *testbed.S3, _ *string) {
			s.URL = "http://" + testbed.FreeAddr(t)
		},
		"not that of an S3 server, so check": func(s *testbed.S3, _ *string) { s.URL = web.URL },
	} {
		server := proxy.S3
		url := "s3://bucket"
		change(&server, &url)
		store := openS3(t, server, url, quickRetries)
		wantError(t, objstore.Probe(t.Context(), store), want)
		_, err := store.Stat(t.Context(), "k")
		wantError(t, err, want)
		_, err = objstore.GetBytes(t.Context(), store, "k")
		wantError(t, err, want)
	}
}

func TestS3FindsCredentialsInTheUsualOrder(t *testing.T) {
	// One server stands in for the store and for the container's metadata service.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/role" {
			fmt.Fprint(w, `{"AccessKeyId":"role","SecretAccessKey":"s"}`)
			return
		}
		id, _, _ := strings.Cut(r.Header.Get("Authorization"), "/")
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, "<Error><Code>AccessDenied</Code><Message>%s</Message></Error>", id)
	}))
	defer server.Close()
	file := filepath.Join(t.TempDir(), "credentials")
	check(t, os.WriteFile(file, []byte("[default]\naws_access_key_id=file\naws_secret_access_key=s\n"), 0o600))
	env := map[string]string{"AWS_EC2_METADATA_DISABLED": "true", "AWS_SECRET_ACCESS_KEY": "s"}
	for _, c := range []struct{ name, value, want string }{ // each takes precedence over those before it
		{"AWS_CONTAINER_CREDENTIALS_FULL_URI", server.URL + "/role", "role"},
		{"AWS_SHARED_CREDENTIALS_FILE", file, "file"},
		{"AWS_ACCESS_KEY_ID", "variable", "variable"},
	} {
		env[c.name] = c.value
		options := s3.Options{Getenv: func(name string) string { return env[name] }}
		store, err := options.Open(objstore.Location{URL: "s3://bucket", Endpoint: server.URL})
		check(t, err)
		wantError(t, objstore.Probe(t.Context(), store), "Credential="+c.want)
	}
}
