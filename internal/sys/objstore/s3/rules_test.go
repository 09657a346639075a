package s3

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/internal/sys/objstore"
)

const (
	testPartBytes = 100
	sseHeader     = "X-Amz-Server-Side-Encryption"
)

// A fakeBucket is the transport of a client, so no request leaves the process.
type fakeBucket struct {
	// reject returns the status and the code with which a request fails, or 0.
	reject    func(r *http.Request, exists bool) (int, string)
	loseReply bool     // of the requests that create an object
	uploads   []string // the keys of unfinished uploads

	mu      sync.Mutex
	objects map[string]string
	headers map[string]http.Header
	begun   http.Header // of the latest upload
	last    *http.Request
}

func (f *fakeBucket) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last = r
	w := httptest.NewRecorder()
	w.Header().Set("ETag", `"1"`)
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
	before := len(f.objects)
	f.serve(w, r, strings.TrimPrefix(r.URL.Path, "/bucket/"))
	if f.loseReply && len(f.objects) > before {
		return nil, io.ErrUnexpectedEOF
	}
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

func fail(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>no</Message></Error>", code)
}

func (f *fakeBucket) serve(w http.ResponseWriter, r *http.Request, key string) {
	content, exists := f.objects[key]
	if f.reject != nil {
		if status, code := f.reject(r, exists); status != 0 {
			fail(w, status, code)
			return
		}
	}
	switch query := r.URL.Query(); {
	case query.Has("delete"):
		fail(w, http.StatusNotImplemented, "NotImplemented")
	case query.Has("uploads") || query.Has("uploadId"):
		f.serveUpload(w, r, key)
	case key == "":
		fmt.Fprintf(w, "<ListBucketResult><Contents><Key>%s</Key></Contents></ListBucketResult>", query.Get("prefix"))
	case r.Method == http.MethodPut:
		data, _ := io.ReadAll(r.Body)
		f.objects[key] = string(data)
		f.headers[key] = r.Header
	case r.Method == http.MethodDelete:
		delete(f.objects, key)
		w.WriteHeader(http.StatusNoContent)
	case !exists:
		fail(w, http.StatusNotFound, "NoSuchKey")
	default:
		w.Header().Set(uploadHeader, f.headers[key].Get(uploadHeader))
		http.ServeContent(w, r, "", time.Now(), strings.NewReader(content))
	}
}

// serveUpload lists uploads as MinIO does, and does not keep their parts.
func (f *fakeBucket) serveUpload(w http.ResponseWriter, r *http.Request, key string) {
	switch {
	case r.Method == http.MethodGet:
		fmt.Fprint(w, "<ListMultipartUploadsResult>")
		for _, key := range f.uploads {
			if prefix := r.URL.Query().Get("prefix"); prefix == "" || prefix == key {
				fmt.Fprintf(w, "<Upload><Key>%s</Key><UploadId>1</UploadId></Upload>", key)
			}
		}
		fmt.Fprint(w, "</ListMultipartUploadsResult>")
	case r.Method == http.MethodDelete:
		f.uploads = slices.DeleteFunc(f.uploads, func(other string) bool { return other == key })
		w.WriteHeader(http.StatusNoContent)
	case r.URL.Query().Has("uploads"):
		f.begun = r.Header
		fmt.Fprint(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
	case r.Method == http.MethodPost:
		f.objects[key] = "parts"
		f.headers[key] = f.begun
		fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>bucket</Bucket></CompleteMultipartUploadResult>")
	}
}

func (f *fakeBucket) options(env map[string]string) Options {
	f.objects = map[string]string{}
	f.headers = map[string]http.Header{}
	return Options{
		Getenv:    func(name string) string { return env[name] },
		Policy:    objstore.Policy{Timeout: time.Minute, Retries: 2, Backoff: time.Millisecond},
		PartBytes: testPartBytes,
		Credentials: func(*credentials.CredContext) (credentials.Value, error) {
			return credentials.Value{AccessKeyID: "id", SecretAccessKey: "secret"}, nil
		},
		transport: f,
	}
}

func (f *fakeBucket) open(t *testing.T, loc objstore.Location) objstore.Store {
	t.Helper()
	loc.URL = "s3://bucket"
	loc.Endpoint = "http://127.0.0.1"
	store, err := f.options(nil).Open(loc)
	check(t, err)
	return store
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestBucketThatDemandsEncryption(t *testing.T) {
	f := &fakeBucket{reject: func(r *http.Request, _ bool) (int, string) {
		begins := !r.URL.Query().Has("uploadId")
		if begins != (r.Header.Get(sseHeader) != "") { // the parts must not repeat it
			return http.StatusForbidden, accessDenied
		}
		return 0, ""
	}}
	for _, size := range []int{1, testPartBytes + 1} {
		err := objstore.PutBytes(t.Context(), f.open(t, objstore.Location{}), "k", make([]byte, size))
		if !strings.Contains(fmt.Sprint(err), "ottla.tier.sse.algorithm") {
			t.Errorf("got %v, want the name of the property", err)
		}
		for _, loc := range []objstore.Location{{SSEAlgorithm: "AES256"}, {SSEAlgorithm: "aws:kms", SSEKMSKeyID: "a"}} {
			check(t, objstore.PutBytes(t.Context(), f.open(t, loc), "k", make([]byte, size)))
			sent := f.headers["k"]
			if sent.Get(sseHeader) != loc.SSEAlgorithm || sent.Get(sseHeader+"-Aws-Kms-Key-Id") != loc.SSEKMSKeyID {
				t.Errorf("%d bytes with %+v have the headers %v", size, loc, sent)
			}
		}
	}
}

func TestBucketThatForbidsOverwritingAndDeleting(t *testing.T) {
	for code, status := range map[string]int{
		"RetentionPolicyNotMet":      http.StatusForbidden,
		"ObjectLockedByBucketPolicy": http.StatusConflict,
		accessDenied:                 http.StatusForbidden,
	} {
		f := &fakeBucket{loseReply: true, reject: func(r *http.Request, exists bool) (int, string) {
			if r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "" { // as with Object Lock
				return http.StatusBadRequest, "InvalidRequest"
			}
			reads := r.Method == http.MethodGet || r.Method == http.MethodHead
			if exists && !reads && path.Base(r.URL.Path) != "old" {
				return status, code
			}
			return 0, ""
		}}
		store := f.open(t, objstore.Location{})
		check(t, objstore.PutBytes(t.Context(), store, "small", []byte("a")))
		check(t, objstore.PutBytes(t.Context(), store, "large", make([]byte, testPartBytes+1)))
		if err := objstore.PutBytes(t.Context(), store, "small", []byte("b")); !objstore.Forbidden(err) {
			t.Errorf("%s: replacing an object: %v", code, err)
		}
		limits, err := objstore.Inspect(t.Context(), store)
		locked := code != accessDenied
		if err != nil || limits.Delete == nil || errors.Is(limits.Delete, objstore.ErrLocked) != locked {
			t.Errorf("%s: got the limits %+v and %v", code, limits, err)
		}
		f.objects["old"] = "x"
		err = store.Delete(t.Context(), "small", "old")
		if !objstore.Forbidden(err) || (locked && f.objects["old"] != "") {
			t.Errorf("%s: %v, and %v are left", code, err, slices.Collect(maps.Keys(f.objects)))
		}
	}
}

// Amazon S3 forbids overwriting with a policy that denies the creation of an object without If-None-Match.
func TestBucketThatDemandsConditionalWrites(t *testing.T) {
	var denials int
	f := &fakeBucket{loseReply: true, reject: func(r *http.Request, exists bool) (int, string) {
		ofUpload := r.URL.Query().Has("uploadId")
		creates := r.Method == http.MethodPut && !ofUpload || r.Method == http.MethodPost && ofUpload
		switch conditional := r.Header.Get("If-None-Match") == "*"; {
		case creates != conditional:
			denials++
			return http.StatusForbidden, accessDenied
		case creates && exists:
			return http.StatusPreconditionFailed, "PreconditionFailed"
		}
		return 0, ""
	}}
	for _, size := range []int{1, testPartBytes + 1} {
		store := f.open(t, objstore.Location{})
		check(t, objstore.PutBytes(t.Context(), store, "first", make([]byte, size)))
		f.loseReply = false
		denials = 0
		check(t, objstore.PutBytes(t.Context(), store, "second", make([]byte, size)))
		if denials > 0 {
			t.Errorf("%d bytes: the second write was denied too", size)
		}
		if err := objstore.PutBytes(t.Context(), store, "second", make([]byte, size+1)); !objstore.Forbidden(err) {
			t.Errorf("%d bytes: replacing an object: %v", size, err)
		}
	}

	store := f.open(t, objstore.Location{})
	check(t, objstore.PutBytes(t.Context(), store, "k", []byte("a")))
	f.reject = func(r *http.Request, exists bool) (int, string) { // the policy was removed
		if exists && r.Header.Get("If-None-Match") != "" {
			return http.StatusPreconditionFailed, "PreconditionFailed"
		}
		return 0, ""
	}
	check(t, objstore.PutBytes(t.Context(), store, "k", []byte("b")))
}

func TestThrottlingWithStatus400IsRetried(t *testing.T) {
	codes := "Throttling ThrottlingException RequestLimitExceeded RequestThrottled ExpiredTokenException"
	for code := range strings.FieldsSeq(codes) {
		f := new(fakeBucket)
		f.reject = func(*http.Request, bool) (int, string) {
			f.reject = nil
			return http.StatusBadRequest, code
		}
		check(t, objstore.PutBytes(t.Context(), f.open(t, objstore.Location{}), "k", []byte("a")))
	}
}

func TestUploadsAreFoundOnMinIO(t *testing.T) {
	f := &fakeBucket{uploads: []string{"ours/k", "theirs/k"}}
	check(t, f.open(t, objstore.Location{}).AbortUploads(t.Context(), "ours/", time.Now()))
	if !slices.Equal(f.uploads, []string{"theirs/k"}) {
		t.Errorf("the uploads %q are left", f.uploads)
	}
}

func TestEndpointAndAddressing(t *testing.T) {
	for _, c := range []struct{ endpoint, variable, pathStyle, want string }{
		{want: "http://all.localhost/bucket/k"},
		{variable: "http://own.localhost", want: "http://own.localhost/bucket/k"},
		{endpoint: "http://localhost", variable: "http://own.localhost", want: "http://localhost/bucket/k"},
		{endpoint: "http://localhost", pathStyle: "false", want: "http://bucket.localhost/k"},
		{endpoint: "http://127.0.0.1", pathStyle: "false", want: "http://127.0.0.1/bucket/k"},
	} {
		f := new(fakeBucket)
		env := map[string]string{"AWS_ENDPOINT_URL": "http://all.localhost", "AWS_ENDPOINT_URL_S3": c.variable}
		loc := objstore.Location{URL: "s3://bucket", Endpoint: c.endpoint}
		store, err := f.options(env).OpenWithProperties(loc, map[string]string{"s3.path-style-access": c.pathStyle})
		check(t, err)
		check(t, objstore.PutBytes(t.Context(), store, "k", []byte("a")))
		if got := f.last.URL.String(); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestFIPSEndpoint(t *testing.T) {
	for _, region := range []string{"us-east-2", "us-gov-west-1"} {
		f := new(fakeBucket)
		env := map[string]string{"AWS_USE_FIPS_ENDPOINT": "true", "AWS_REGION": region}
		store, err := f.options(env).Open(objstore.Location{URL: "s3://bucket"})
		check(t, err)
		check(t, objstore.PutBytes(t.Context(), store, "k", []byte("a")))
		if got, want := f.last.URL.Host, "bucket.s3-fips."+region+".amazonaws.com"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
