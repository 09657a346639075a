package azure

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/httpstore"
)

// serve returns the Config of a server on loopback. The calls of handle do not overlap.
func serve(t *testing.T, handle http.HandlerFunc) Config {
	var mu sync.Mutex
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		handle(w, r)
	}))
	t.Cleanup(server.Close)
	return Config{
		Account:       "account",
		Container:     "box",
		Endpoint:      server.URL,
		TrustEndpoint: true,
		Token:         "hunter2",
		Policy:        objstore.Policy{Timeout: time.Minute, Retries: 1, Backoff: time.Millisecond},
	}
}

func open(t *testing.T, cfg Config) objstore.Store {
	t.Helper()
	store, err := New(cfg)
	check(t, err)
	return store
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got the error %v, want %q and no secret", err, text)
	}
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.Header().Set("X-Ms-Error-Code", code)
	w.WriteHeader(status)
}

func TestErrorClasses(t *testing.T) {
	for _, c := range []struct {
		status     int
		code, text string
		class      error
		retriable  bool
	}{
		{status: 404, code: "BlobNotFound", class: objstore.ErrNotFound},
		{status: 404, code: "ContainerNotFound", text: "create the container box"},
		{status: 404, text: "not from Azure"},
		{status: 307, text: "not from Azure"},
		{status: 403, code: "AuthorizationPermissionMismatch", text: "Data Contributor", class: objstore.ErrDenied},
		{status: 403, code: "AuthorizationFailure", text: "firewall"},
		{status: 401, code: "InvalidAuthenticationInfo", text: "expired"},
		{status: 409, code: "BlobImmutableDueToPolicy", class: objstore.ErrLocked},
		{status: 409, code: "BlobImmutableDueToLegalHold", class: objstore.ErrLocked},
		{status: 409, code: "BlobArchived", text: "rehydrate"},
		{status: 503, code: "ServerBusy", retriable: true},
		{status: 500, code: "OperationTimedOut", retriable: true},
		{status: 400, code: "Md5Mismatch", retriable: true},
		{status: 409, code: "BlobModifiedWhileReading", retriable: true},
		{status: 409, code: "BlobHasBeenModified", retriable: true},
	} {
		cfg := serve(t, func(w http.ResponseWriter, _ *http.Request) { refuse(w, c.status, c.code) })
		_, err := open(t, cfg).Stat(t.Context(), "k")
		wantError(t, err, c.text)
		for _, class := range []error{objstore.ErrNotFound, objstore.ErrDenied, objstore.ErrLocked} {
			if errors.Is(err, class) != errors.Is(c.class, class) || objstore.IsPermanent(err) == c.retriable {
				t.Errorf("%+v: wrong class of %v", c, err)
			}
		}
	}
}

func TestErrorsHideTheSAS(t *testing.T) {
	cfg := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprintf(w, "\ufeff<Error><Code>Bad</Code><Message>%s\nRequestId:1</Message></Error>", r.URL)
	})
	cfg.SAS = "sig=hunter2+="
	wantError(t, objstore.PutBytes(t.Context(), open(t, cfg), "k", nil), "Bad (HTTP 400): /box/k?sig=[hidden]")
	wantError(t, open(t, cfg).Delete(t.Context(), "k"), "cannot delete k")
}

func TestWritesMeetTheRulesThatTheEmulatorIgnores(t *testing.T) {
	cfg := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		sum, _ := httpstore.ContentMD5(r.Body)
		if r.Header.Get("Content-Length") == "" || r.Header.Get("Content-MD5") != sum ||
			r.URL.EscapedPath() != "/box/a%20b/%2B%252F" {
			t.Errorf("%s with %v", r.URL, r.Header)
		}
	})
	cfg.BlockBytes = 2
	for size := range 4 {
		check(t, objstore.PutBytes(t.Context(), open(t, cfg), "a b/+%2F", make([]byte, size)))
	}
	wantError(t, objstore.PutBytes(t.Context(), open(t, cfg), "a./b", nil), "end with a dot")
}

func TestALockedBlobAcceptsOnlyItsOwnContent(t *testing.T) {
	cfg := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			_, _ = io.WriteString(w, "same")
			return
		}
		refuse(w, http.StatusConflict, "BlobImmutableDueToPolicy")
	})
	for _, cfg.BlockBytes = range []int64{2, 100} {
		check(t, objstore.PutBytes(t.Context(), open(t, cfg), "k", []byte("same")))
		if err := objstore.PutBytes(
			t.Context(), open(t, cfg), "k", []byte("sam"),
		); !errors.Is(err, objstore.ErrLocked) {
			t.Errorf("other content: %v", err)
		}
	}
}

func TestDeleteContinuesPastThrottlingAndLocks(t *testing.T) {
	var keys []string
	for i := range 100 {
		keys = append(keys, strconv.Itoa(i))
	}
	throttled := map[string]bool{}
	deleted := make(chan string, len(keys))
	cfg := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !throttled[r.URL.Path]:
			throttled[r.URL.Path] = true
			refuse(w, http.StatusServiceUnavailable, "ServerBusy")
		case r.URL.Path == "/box/0":
			refuse(w, http.StatusConflict, "BlobImmutableDueToLegalHold")
		default:
			deleted <- r.URL.Path
		}
	})
	if err := open(t, cfg).Delete(t.Context(), keys...); !errors.Is(err, objstore.ErrLocked) || len(deleted) != 99 {
		t.Errorf("deleted %d keys: %v", len(deleted), err)
	}
}

// listHierarchy responds with one name per page. An empty name is an empty page, and a final slash marks a directory.
func listHierarchy(w http.ResponseWriter, r *http.Request, names []string) {
	i, _ := strconv.Atoi(r.FormValue("marker"))
	fmt.Fprint(w, "\ufeff<?xml version=\"1.0\" encoding=\"utf-8\"?><EnumerationResults><Blobs>")
	if name, isDir := strings.CutSuffix(names[i], "/"); name != "" {
		kind := map[bool]string{true: "directory", false: "file"}[isDir]
		fmt.Fprintf(w, `<Blob><Name Encoded="%t">p/%s</Name><Properties><ResourceType>%s</ResourceType>
			<Last-Modified>Wed, 09 Aug 2023 02:18:45 GMT</Last-Modified></Properties></Blob>`,
			strings.Contains(name, "%"), name, kind)
	}
	fmt.Fprint(w, "</Blobs>")
	if i+1 < len(names) {
		fmt.Fprintf(w, "<NextMarker>%d</NextMarker>", i+1)
	}
	fmt.Fprint(w, "</EnumerationResults>")
}

func TestHierarchicalNamespace(t *testing.T) {
	names := []string{
		"", "a/", "a/b/", "a/b/c", "a/b-1", "a-1/", "a-1/x", "", "a-1-2", "a.b", "a0", "e/", "e/f/", "z%EF%BF%BF",
	}
	deleted := make(chan string, 2*len(names))
	store := open(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.Method {
		case http.MethodGet:
			listHierarchy(w, r, names)
		case http.MethodHead:
			w.Header().Set("x-ms-meta-hdi_isfolder", "true")
		default:
			deleted <- r.URL.Path
		}
	}))
	var got []string
	for object, err := range objstore.Prefixed(store, "p").List(t.Context(), "") {
		check(t, err)
		got = append(got, object.Key)
	}
	if want := []string{"a-1-2", "a-1/x", "a.b", "a/b-1", "a/b/c", "a0", "z\uffff"}; !slices.Equal(got, want) {
		t.Errorf("listed %q, want %q", got, want)
	}
	if _, err := store.Stat(t.Context(), "p/a"); !errors.Is(err, objstore.ErrNotFound) {
		t.Errorf("a directory: %v", err)
	}
	check(t, store.AbortUploads(t.Context(), "p/", time.Unix(0, 0))) // no directory is that old
	check(t, store.AbortUploads(t.Context(), "p/", time.Now()))
	if len(deleted) != 2 || <-deleted != "/box/p/e/f" || <-deleted != "/box/p/e" {
		t.Error("want the deletion of p/e/f, then of p/e, and no other")
	}
}
