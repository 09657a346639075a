package s3

import (
	"bytes"
	"crypto/sha256"
	"encoding/xml"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
)

// fakeS3 has as much of S3 as the short tests need. TestRealStore runs their scenarios on a real one.
type fakeS3 struct {
	mu               sync.Mutex
	objects, uploads map[string]*fakeObject
	ignoreConditions bool
}

type fakeObject struct {
	header   http.Header
	parts    map[string][]byte
	data     []byte
	modified time.Time
}

func (o *fakeObject) etag() string { return fmt.Sprintf(`"%x"`, sha256.Sum256(o.data)) }

func fail(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>injected</Message></Error>", code)
}

func (f *fakeS3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	data, err := io.ReadAll(r.Body)
	f.mu.Lock()
	defer f.mu.Unlock()
	query := r.URL.Query()
	path := r.URL.Path
	id := query.Get("uploadId")
	o := f.objects[path]
	switch upload := f.uploads[id]; {
	case err != nil:
		fail(w, 400, "IncompleteBody")
	case query.Has("list-type"):
		f.list(w, path, query)
	case strings.HasSuffix(path, "/"): // creates a bucket
	case query.Has("uploads"):
		id = fmt.Sprint(len(f.uploads))
		f.uploads[id] = &fakeObject{header: r.Header, parts: map[string][]byte{}}
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%s</UploadId></InitiateMultipartUploadResult>", id)
	case id != "" && upload == nil:
		fail(w, 404, "NoSuchUpload")
	case id != "" && r.Method == "PUT":
		upload.parts[query.Get("partNumber")] = data
	case id != "" && r.Method == "DELETE":
		f.uploads[id] = nil
	case r.Method == "DELETE":
		delete(f.objects, path)
		w.WriteHeader(http.StatusNoContent)
	case r.Method == "PUT" || r.Method == "POST":
		f.create(w, r, &fakeObject{header: r.Header, data: data})
	case o == nil:
		fail(w, 404, "NoSuchKey")
	default:
		w.Header().Set(stampHeader, o.header.Get(stampHeader))
		w.Header().Set(partsHeader, o.header.Get(partsHeader))
		w.Header().Set("ETag", o.etag())
		http.ServeContent(w, r, "", time.Unix(1, 0), bytes.NewReader(o.data))
	}
}

func (f *fakeS3) list(w io.Writer, bucket string, query url.Values) {
	fmt.Fprint(w, "<ListBucketResult>")
	for _, name := range slices.Sorted(maps.Keys(f.objects)) {
		key, ok := strings.CutPrefix(name, bucket)
		o := f.objects[name]
		if ok && strings.HasPrefix(key, query.Get("prefix")) && key > query.Get("start-after") {
			fmt.Fprintf(w, "<Contents><Key>%s</Key><ETag>%s</ETag><Size>%d</Size>", key, o.etag(), len(o.data))
			fmt.Fprintf(w, "<LastModified>%s</LastModified></Contents>", o.modified.UTC().Format(time.RFC3339Nano))
		}
	}
	fmt.Fprint(w, "</ListBucketResult>")
}

func (f *fakeS3) create(w http.ResponseWriter, r *http.Request, o *fakeObject) {
	old := f.objects[r.URL.Path]
	match := r.Header.Get("If-Match")
	if !f.ignoreConditions && old != nil &&
		(r.Header.Get("If-None-Match") == "*" || match != "" && match != old.etag()) {
		fail(w, 412, "PreconditionFailed")
		return
	}
	if id := r.URL.Query().Get("uploadId"); id != "" {
		var list struct{ Part []struct{ PartNumber string } }
		if xml.Unmarshal(o.data, &list) != nil {
			fail(w, 400, "MalformedXML")
			return
		}
		o = f.uploads[id]
		f.uploads[id] = nil
		for _, p := range list.Part {
			o.data = append(o.data, o.parts[p.PartNumber]...)
		}
		fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>b</Bucket></CompleteMultipartUploadResult>")
	}
	o.modified = time.Now()
	f.objects[r.URL.Path] = o
}

func serve(t *testing.T, h http.Handler) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

func startFake(t *testing.T, ignoreConditions bool) testbed.S3 {
	f := &fakeS3{
		objects:          map[string]*fakeObject{},
		uploads:          map[string]*fakeObject{},
		ignoreConditions: ignoreConditions,
	}
	return testbed.S3{URL: serve(t, f), Region: "us-east-1", AccessKey: "id", SecretKey: "password"}
}

type fault int

const (
	pass         fault = iota
	unavailable        // 503
	denied             // 403, which is not retried
	storedDenied       // takes effect, then 403: to the store, the client crashed after its request
	lost               // takes effect, then the connection closes
	stalled            // no response
	storedStalled
)

// A rig is a new bucket behind a proxy that injects faults.
type rig struct {
	*testing.T
	bucket string
	client *minio.Core // bypasses the proxy
	config map[string]string

	mu     sync.Mutex
	inject func(*http.Request) fault
}

var buckets atomic.Int64

func newRig(t *testing.T, store testbed.S3) *rig {
	r := &rig{T: t, bucket: fmt.Sprint("bucket-", buckets.Add(1))}
	target, err := url.Parse(store.URL)
	r.check(err)
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	r.client, err = minio.NewCore(target.Host, &minio.Options{
		Creds:     credentials.NewStaticV4(store.AccessKey, store.SecretKey, ""),
		Region:    store.Region,
		Transport: transport,
	})
	r.check(err)
	r.check(r.client.MakeBucket(t.Context(), r.bucket, minio.MakeBucketOptions{}))
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = transport
	proxy.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, 0)
	r.config = map[string]string{
		"s3.bucket.name":        r.bucket,
		"s3.region":             store.Region,
		"aws.access.key.id":     store.AccessKey,
		"aws.secret.access.key": store.SecretKey,
		"format.class":          "io.confluent.connect.s3.format.json.JsonFormat",
		"flush.size":            "3",
		"s3.retry.backoff.ms":   "1",
		"store.url": serve(t, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			r.forward(proxy, w, req)
		})),
	}
	return r
}

func (r *rig) forward(next http.Handler, w http.ResponseWriter, req *http.Request) {
	data, err := io.ReadAll(req.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	req.Body = io.NopCloser(bytes.NewReader(data))
	f := pass
	r.mu.Lock()
	if r.inject != nil {
		f = r.inject(req)
	}
	r.mu.Unlock()
	if f == storedDenied || f == lost || f == storedStalled {
		next.ServeHTTP(httptest.NewRecorder(), req)
	}
	switch f {
	case pass:
		next.ServeHTTP(w, req)
	case unavailable:
		fail(w, 503, "SlowDown")
	case denied, storedDenied:
		fail(w, 403, "AccessDenied")
	case stalled, storedStalled:
		<-req.Context().Done()
		fallthrough
	case lost:
		panic(http.ErrAbortHandler)
	}
}

func (r *rig) faults(inject func(*http.Request) fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inject = inject
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) wantError(err error, text string) {
	r.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		r.Errorf("got the error %v, want one with %q", err, text)
	}
}

// env takes settings as name=value.
func (r *rig) env(settings ...string) connect.Env {
	r.Helper()
	return r.envOf(configDef(), settings...)
}

func (r *rig) envOf(def connect.ConfigDef, settings ...string) connect.Env {
	r.Helper()
	config := maps.Clone(r.config)
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		config[name] = value
	}
	env := connecttest.Env(r, def, config)
	env.Log = slog.New(slog.DiscardHandler)
	return env
}

func (r *rig) open(settings ...string) *sink {
	r.Helper()
	s, err := newSink(r.env(settings...), &connecttest.SinkTask{})
	r.check(err)
	r.Cleanup(func() { s.Close() })
	return s
}

// put returns the offset that the worker could commit afterwards.
func (r *rig) put(s *sink, records []*connect.SinkRecord) (int64, error) {
	if err := s.Put(r.Context(), records); err != nil {
		return 0, err
	}
	last := records[len(records)-1].Origin
	pending, err := s.Flush(r.Context())
	if offset, ok := pending[last.TopicPartition]; ok {
		return offset, err
	}
	return last.Offset + 1, err
}

func (r *rig) write(s *sink, records []*connect.SinkRecord) int64 {
	r.Helper()
	offset, err := r.put(s, records)
	r.check(err)
	return offset
}

// store uploads an object as another program would.
func (r *rig) store(name, content string) {
	r.Helper()
	_, err := r.client.PutObject(r.Context(), r.bucket, name, strings.NewReader(content), int64(len(content)), "", "",
		minio.PutObjectOptions{DisableContentSha256: true})
	r.check(err)
}

// objects returns the objects that Confluent's connector writes too, and so no indexes.
func (r *rig) objects() map[string]string {
	r.Helper()
	all := map[string]string{}
	for o := range r.client.ListObjectsIter(r.Context(), r.bucket, minio.ListObjectsOptions{Recursive: true}) {
		r.check(o.Err)
		if strings.HasSuffix(o.Key, indexExtension) {
			continue
		}
		body, _, _, err := r.client.GetObject(r.Context(), r.bucket, o.Key, minio.GetObjectOptions{})
		r.check(err)
		data, err := io.ReadAll(body)
		r.check(err)
		body.Close()
		all[o.Key] = string(data)
	}
	return all
}

func (r *rig) wantObjects(want map[string]string) {
	r.Helper()
	if got := r.objects(); !maps.Equal(got, want) {
		r.Errorf("got the objects\n%q, want\n%q", got, want)
	}
}

// wantStarts compares the first offsets of the objects.
func (r *rig) wantStarts(want ...int) {
	r.Helper()
	var got []int
	for name := range r.objects() {
		var offset int
		_, err := fmt.Sscanf(name[strings.LastIndexByte(name, '+')+1:], "%d", &offset)
		r.check(err)
		got = append(got, offset)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		r.Errorf("the objects start at the offsets %v, want %v", got, want)
	}
}

// events returns records with the key and field n, a field g that is one of groups values, and
// timestamps a second apart.
func events(n, groups int) []*connect.SinkRecord {
	records := make([]connect.Record, n)
	for i := range records {
		value := connect.Map{{Key: "n", Value: int64(i)}, {Key: "g", Value: int64(i * 7919 / 5 % groups)}}
		records[i] = connect.Record{Topic: "t", Key: int64(i), Value: value, Timestamp: time.Unix(int64(i), 0)}
	}
	return connecttest.SinkRecords(0, records...)
}

// onceEach returns an error unless the JSON objects hold each of n events once, and any keys match.
func (r *rig) onceEach(n int, keys bool) error { return r.holds(n, 1, keys) }

func (r *rig) holds(n, maxCopies int, keys bool) error {
	objects := r.objects()
	seen := make([]int, n)
	for name, text := range objects {
		if strings.HasSuffix(name, ".keys.json") {
			continue
		}
		var want strings.Builder
		for line := range strings.Lines(text) {
			var i int
			if _, err := fmt.Sscanf(line[strings.Index(line, `"n"`)+1:], `n":%d`, &i); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			seen[i]++
			fmt.Fprintln(&want, i)
		}
		if got := objects[strings.TrimSuffix(name, ".json")+".keys.json"]; keys && got != want.String() {
			return fmt.Errorf("%s has the keys %q, want %q", name, got, &want)
		}
	}
	if i := slices.IndexFunc(seen, func(count int) bool { return count < 1 || count > maxCopies }); i >= 0 {
		return fmt.Errorf("record %d is in %d objects", i, seen[i])
	}
	return nil
}

func of(t connect.Type) *connect.Schema { return &connect.Schema{Type: t} }

// record takes the name, schema and value of each field.
func record(name string, fields ...any) *connect.Struct {
	st := &connect.Struct{Schema: &connect.Schema{Type: connect.TypeStruct, Name: name}}
	for f := range slices.Chunk(fields, 3) {
		st.Schema.Fields = append(st.Schema.Fields, connect.Field{Name: f[0].(string), Schema: f[1].(*connect.Schema)})
		st.Values = append(st.Values, f[2])
	}
	return st
}

func structs(values ...*connect.Struct) []*connect.SinkRecord {
	var records []connect.Record
	for _, v := range values {
		records = append(records, connect.Record{Topic: "t", ValueSchema: v.Schema, Value: v})
	}
	return connecttest.SinkRecords(0, records...)
}
