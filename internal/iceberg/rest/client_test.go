package rest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memstore"
)

// A fakeCatalog responds without a network. It serves the configuration and tokens itself.
type fakeCatalog struct {
	config   string
	handle   func(w http.ResponseWriter, r *http.Request) error
	requests []string
	tokens   int
	opened   []map[string]string // the properties with which a bucket was opened
}

func (f *fakeCatalog) RoundTrip(r *http.Request) (*http.Response, error) {
	f.requests = append(f.requests, r.Method+" "+r.URL.RequestURI())
	w := httptest.NewRecorder()
	switch {
	case r.URL.Path == "/v1/config":
		io.WriteString(w, "{"+f.config+"}")
	case r.URL.Path == "/v1/oauth/tokens" && r.FormValue("client_id") == "id" && r.FormValue("client_secret") == "s:1":
		f.tokens++
		fmt.Fprintf(w, `{"access_token":"token%d","expires_in":"3600"}`, f.tokens)
	default:
		if err := f.handle(w, r); err != nil {
			return nil, err
		}
	}
	return w.Result(), nil
}

func (f *fakeCatalog) client(t *testing.T, properties ...string) *Client {
	t.Helper()
	open := func(_ objstore.Location, properties map[string]string) (objstore.Store, error) {
		f.opened = append(f.opened, properties)
		return memstore.New(), nil
	}
	options := Options{Transport: f, Storage: iceberg.Storage{OpenBucket: open}}
	c, err := New(propertiesOf(properties...), options)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func propertiesOf(pairs ...string) map[string]string {
	properties := map[string]string{"uri": "https://catalog.invalid/"}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		properties[name] = value
	}
	return properties
}

func writeTable(w http.ResponseWriter, result loadResult) error {
	result.Metadata, _ = iceberg.NewMetadata(iceberg.CreateRequest{Location: "s3://lake/t"}, "uuid", time.Now())
	return json.NewEncoder(w).Encode(result)
}

func tableID() iceberg.Identifier { return iceberg.Identifier{Namespace: []string{"db"}, Name: "t"} }

func TestPathsFollowTheServersPrefix(t *testing.T) {
	f := &fakeCatalog{config: `"defaults":{"prefix":"unused"},"overrides":{"prefix":"catalogs/arn%3Aaws%2Fb"}`}
	f.handle = func(w http.ResponseWriter, r *http.Request) error {
		if r.Header.Get("Polaris-Realm") != "r" || r.Header.Get("Authorization") != "Bearer fixed" {
			t.Errorf("the headers are %v", r.Header)
		}
		if r.Method == http.MethodGet && r.URL.Path != "/v1/catalogs/arn:aws/b/namespaces/a b" {
			w.WriteHeader(http.StatusNotFound)
		}
		return nil
	}
	c := f.client(t, "warehouse=s3://w", "prefix=mine", "header.Polaris-Realm=r", "token=fixed")
	id := iceberg.Identifier{Namespace: []string{"a b", "c+d"}, Name: "e/f"}
	if _, err := c.LoadTable(t.Context(), id); !errors.Is(err, iceberg.ErrNoSuchTable) {
		t.Error(err)
	}
	if err := c.CreateNamespace(t.Context(), id.Namespace); err != nil {
		t.Error(err)
	}
	const namespaces = " /v1/catalogs/arn%3Aaws%2Fb/namespaces"
	want := []string{
		"GET /v1/config?warehouse=s3%3A%2F%2Fw",
		"GET" + namespaces + "/a%20b%1Fc%2Bd/tables/e%2Ff",
		"GET" + namespaces + "/a%20b%1Fc%2Bd",
		"GET" + namespaces + "/a%20b",
		"POST" + namespaces,
	}
	if !slices.Equal(f.requests, want) {
		t.Errorf("the requests are\n%s", strings.Join(f.requests, "\n"))
	}
}

func TestHeadersFollowTheServersConfiguration(t *testing.T) {
	f := &fakeCatalog{config: `"defaults":{"header.A":"sales","header.B":"x"},"overrides":{"header.C":"theirs"}`}
	f.handle = func(w http.ResponseWriter, r *http.Request) error {
		if got := r.Header.Get("A") + " " + r.Header.Get("B") + " " + r.Header.Get("C"); got != "sales mine theirs" {
			t.Errorf("the headers are %v", r.Header)
		}
		w.WriteHeader(http.StatusForbidden)
		_, err := io.WriteString(w, `{"message":"not for sales"}`)
		return err
	}
	_, err := f.client(t, "header.B=mine", "header.C=mine").LoadTable(t.Context(), tableID())
	if err == nil || !strings.Contains(err.Error(), "not for [hidden]") {
		t.Errorf("got the error %v", err)
	}
}

func TestCommitIsRepeatedOnlyIfItHadNoEffect(t *testing.T) {
	classes := []error{iceberg.ErrConflict, iceberg.ErrCommitUnknown, iceberg.ErrUnavailable, iceberg.ErrInvalid}
	for _, c := range []struct {
		status   int
		err      error
		want     error
		attempts int
	}{
		{status: 409, want: iceberg.ErrConflict, attempts: 1},
		{status: 400, want: iceberg.ErrInvalid, attempts: 1},
		{status: 403, attempts: 1},
		{status: 302, attempts: 1},
		{status: 200, want: iceberg.ErrCommitUnknown, attempts: 1}, // without a body
		{status: 500, want: iceberg.ErrCommitUnknown, attempts: 1},
		{status: 503, want: iceberg.ErrCommitUnknown, attempts: 1},
		{status: 504, want: iceberg.ErrCommitUnknown, attempts: 1},
		{err: io.ErrUnexpectedEOF, want: iceberg.ErrCommitUnknown, attempts: 1},
		{status: 429, want: iceberg.ErrUnavailable, attempts: 4},
		{err: &net.OpError{Op: "dial", Err: errors.New("refused")}, want: iceberg.ErrUnavailable, attempts: 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			attempts := 0
			f := &fakeCatalog{handle: func(w http.ResponseWriter, _ *http.Request) error {
				attempts++
				w.Header().Set("Location", "https://catalog.invalid/elsewhere")
				w.WriteHeader(max(c.status, 200))
				return c.err
			}}
			_, err := f.client(t).
				CommitTable(t.Context(), &iceberg.Table{Identifier: tableID()}, iceberg.CommitRequest{})
			for _, class := range classes {
				if err == nil || errors.Is(err, class) != (class == c.want) || attempts != c.attempts {
					t.Fatalf("%+v: got %v after %d attempts", c, err, attempts)
				}
			}
		})
	}
}

func TestTokenIsRenewedBeforeItExpiresAndWhenItIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var used []string
		f := &fakeCatalog{}
		f.handle = func(w http.ResponseWriter, r *http.Request) error {
			used = append(used, strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
			if len(used) == 4 {
				w.WriteHeader(http.StatusUnauthorized)
			}
			return writeTable(w, loadResult{})
		}
		c := f.client(t, "credential=id:s:1")
		for _, wait := range []time.Duration{0, 50 * time.Minute, 6 * time.Minute, 0} {
			time.Sleep(wait)
			if _, err := c.LoadTable(t.Context(), tableID()); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(used, " "); got != "token1 token1 token2 token2 token3" {
			t.Errorf("the requests had %s", got)
		}
	})
}

func TestErrorsHideSecretsThatTheServerRepeats(t *testing.T) {
	f := &fakeCatalog{handle: func(w http.ResponseWriter, r *http.Request) error {
		body, _ := io.ReadAll(r.Body)
		echo := fmt.Sprint("rejected ", r.Header, r.Form, string(body))
		w.WriteHeader(http.StatusForbidden)
		return json.NewEncoder(w).Encode(map[string]any{"error": map[string]string{"message": echo}})
	}}
	for _, properties := range [][]string{
		{"token=hunter2"},
		{"credential=id:hunter2/+"},
		{"header.X-Api-Key=hunter2"},
		{"rest.auth.type=basic", "rest.auth.basic.username=u", "rest.auth.basic.password=hunter2"},
		{"rest.auth.type=sigv4", "rest.signing-region=r", "rest.access-key-id=a", "rest.session-token=hunter2"},
	} {
		_, err := f.client(t, properties...).LoadTable(t.Context(), tableID())
		text := fmt.Sprint(err)
		if !strings.Contains(text, "rejected") || strings.Contains(text, "hunter2") ||
			strings.Contains(text, "dTpodW50") {
			t.Errorf("%v: %s", properties, text)
		}
	}
}

func TestVendedTokensOfGoogleAndAzureExpire(t *testing.T) {
	for want, config := range map[time.Duration]map[string]string{
		time.Minute:     {"gcs.oauth2.token": "a", "gcs.oauth2.token-expires-at": "60000"},
		time.Hour:       {"adls.sas-token.host": "a", "adls.sas-token-expires-at-ms.host": "3600000"},
		assumedLifetime: {"adls.sas-token": "a"},
	} {
		now := time.UnixMilli(0)
		g := newGrant(nil, loadResult{Config: config}, now)
		if g.expiry.Sub(now) != want || !g.isDue(g.expiry) {
			t.Errorf("%v expires after %v, want %v", config, g.expiry.Sub(now), want)
		}
	}
}

func TestVendedCredentialsAreRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		loads := 0
		f := &fakeCatalog{config: `"defaults":{"s3.endpoint":"http://s3.invalid"}`}
		f.handle = func(w http.ResponseWriter, _ *http.Request) error {
			loads++
			return writeTable(w, loadResult{Credentials: []storageCredential{
				{Prefix: "s3://lake/t", Config: map[string]string{
					"s3.session-token":               fmt.Sprint("session", loads),
					"s3.session-token-expires-at-ms": fmt.Sprint(time.Now().Add(time.Hour).UnixMilli()),
				}},
				{Prefix: "s3", Config: map[string]string{"s3.access-key-id": "general"}},
			}})
		}
		table, err := f.client(t).LoadTable(t.Context(), tableID())
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if err := table.IO.WriteFile(t.Context(), "s3://lake/t/a", nil); err != nil {
				t.Fatal(err)
			}
			time.Sleep(29 * time.Minute)
		}
		if len(f.opened) != 2 || f.opened[1]["s3.session-token"] != "session2" || f.opened[1]["s3.endpoint"] == "" {
			t.Errorf("the bucket was opened with %v", f.opened)
		}
	})
}

func TestListingReadsAllPages(t *testing.T) {
	f := &fakeCatalog{handle: func(w http.ResponseWriter, r *http.Request) error {
		page := listPage{Identifiers: []iceberg.Identifier{tableID()}}
		if r.FormValue("pageToken") == "" {
			page.Next = "a&b"
		}
		return json.NewEncoder(w).Encode(page)
	}}
	if tables, err := f.client(t).ListTables(t.Context(), []string{"db"}); err != nil || len(tables) != 2 {
		t.Errorf("got %v, %v", tables, err)
	}
}

func TestValidateNamesWhatIsUnsupported(t *testing.T) {
	for property, want := range map[string]string{
		"type=hive":                    `"hive" is not supported`,
		"uri=thrift://metastore:9083":  `"hive" is not supported`,
		"catalog-impl=a.GlueCatalog":   "a.GlueCatalog is not supported",
		"uri=":                         "uri is missing",
		"uri=https://hunter2@host":     "without credentials",
		"rest.auth.type=kerberos":      `"kerberos" is not supported`,
		"rest.auth.type=basic":         "rest.auth.basic.username",
		"s3.sse.type=custom":           "s3.sse.type=custom is not supported",
		"rest.client.max-retries=-1":   "not a whole number",
		"header.X-Key=hunter2\nHost:a": "not a valid HTTP header",
	} {
		text := fmt.Sprint(Validate(propertiesOf(property)))
		if !strings.Contains(text, want) || strings.Contains(text, "hunter2") {
			t.Errorf("%s: got %s, want %s", property, text, want)
		}
	}
}

// The expected signature is what botocore's SigV4Auth computes for the same request.
func TestSignatureMatchesTheAWSLibrary(t *testing.T) {
	const address = "https://s3tables.eu-west-1.amazonaws.com/iceberg/v1/arn%3Aaws%2Fb/namespaces/a%1Fb/tables?z=a%20b&a="
	req := httptest.NewRequest(http.MethodPost, address, nil)
	req.Header.Set("Content-Type", "application/json")
	s := signer{keys: awsKey{"id", "key", "session"}, region: regionOf(address), service: "s3tables"}
	s.sign(req, []byte("{}"), time.Date(2024, 1, 2, 3, 4, 5, 0, time.UTC))
	if got := req.Header.Get("Authorization"); !strings.HasSuffix(
		got, "Signature=c7c1573594e98a398aee8947921a8e6433bd40db36489a341e0231ca8ae14c17",
	) {
		t.Error(got)
	}
}
