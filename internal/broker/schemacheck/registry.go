package schemacheck

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/sys/httptransport"
)

const (
	// requestTimeout is below the five seconds after which an Ottla registry that cannot reach the cluster responds
	// from its last state. That state could lack a new schema, whose records would then be rejected for good.
	requestTimeout   = 4 * time.Second
	maxResponseBytes = 64 << 20

	// The registry's error codes.
	subjectNotFound = 40401
	versionNotFound = 40402
	schemaNotFound  = 40403
)

var (
	errNoRegistry = errors.New(
		"the broker has no schema registry: set confluent.schema.registry.url or ottla.registry.enable=true")
	errNotFound = errors.New("the schema registry has no such subject, version or schema")
	errDenied   = errors.New("check the broker's confluent.basic.auth.user.info")
)

// Registry reads subjects through Confluent's REST interface. All requests of a nil Registry fail.
type Registry struct {
	urls      []*url.URL // of equivalent instances, with their credentials
	preferred atomic.Int64
	transport func() (http.RoundTripper, error)
}

// InProcess returns the Registry for a transport that ignores the host.
func InProcess(transport http.RoundTripper) *Registry {
	return &Registry{
		urls:      []*url.URL{{Scheme: "http", Host: "this-node"}},
		transport: func() (http.RoundTripper, error) { return transport, nil },
	}
}

// version is a version of a subject. Older registries have no GUIDs.
type version struct {
	ID   uint32 `json:"id"`
	GUID string `json:"guid"`
}

func idsOf(subjects ...map[int]version) map[batch.SchemaID]bool {
	ids := map[batch.SchemaID]bool{}
	for _, versions := range subjects {
		for _, v := range versions {
			ids[batch.SchemaID{Number: v.ID}] = true
			var id batch.SchemaID
			guid, err := hex.DecodeString(strings.ReplaceAll(v.GUID, "-", ""))
			if err == nil && len(guid) == len(id.GUID) {
				copy(id.GUID[:], guid)
				ids[id] = true
			}
		}
	}
	return ids
}

// versions returns the versions of a subject by number, and requests as few of the known versions as it can. It includes
// soft-deleted versions, because running producers still have their IDs, and consumers can still resolve them.
func (r *Registry) versions(ctx context.Context, subject string, known map[int]version) (map[int]version, error) {
	path := "/subjects/" + url.PathEscape(subject) + "/versions"
	var numbers []int
	if err := r.get(ctx, path+"?deleted=true", &numbers); err != nil && !errors.Is(err, errNotFound) {
		return nil, err
	}
	slices.Sort(numbers)
	versions := make(map[int]version, len(numbers))
	// A subject that is deleted permanently starts again at version 1. So the known versions count only below a version
	// that is seen to be unchanged.
	confirmed := false
	for _, number := range slices.Backward(numbers) {
		old, isKnown := known[number]
		if isKnown && confirmed {
			versions[number] = old
			continue
		}
		var v version
		if err := r.get(ctx, fmt.Sprintf("%s/%d?deleted=true", path, number), &v); err != nil {
			return nil, err
		}
		versions[number] = v
		confirmed = confirmed || isKnown && v == old
	}
	return versions, nil
}

// probe makes a cheap request that does not open a node's unused registry.
func (r *Registry) probe(ctx context.Context) error {
	return r.get(ctx, "/schemas/types", new([]string))
}

// get tries each instance, starting with the instance that responded last.
func (r *Registry) get(ctx context.Context, path string, result any) error {
	if r == nil {
		return errNoRegistry
	}
	transport, err := r.transport()
	if err != nil {
		return err
	}
	client := httptransport.NewClient(transport, 0, httptransport.NoRedirects)
	first := int(r.preferred.Load())
	for i := range r.urls {
		at := (first + i) % len(r.urls)
		err = getFrom(ctx, client, r.urls[at].String()+path, result)
		if err == nil || errors.Is(err, errNotFound) {
			r.preferred.Store(int64(at))
			return err
		}
		if withURL, ok := errors.AsType[*url.Error](err); ok {
			err = withURL.Err // producers see the message, and the URL has the name of the broker's user
		}
		err = fmt.Errorf("schema registry at %s: %w", r.urls[at].Host, err)
	}
	return err
}

func getFrom(ctx context.Context, client *http.Client, address string, result any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return responseError(resp.StatusCode, body)
	}
	if err := ctx.Err(); err != nil { // a registry in the process responds even then; see requestTimeout
		return err
	}
	if err := json.Unmarshal(body, result); err != nil {
		return fmt.Errorf("invalid response: %w", err)
	}
	return nil
}

// responseError returns errNotFound only for a registry's own error codes. The 404 of a proxy or of a wrong URL is an
// outage, and must not reject records for good.
func responseError(status int, body []byte) error {
	var failure struct {
		Code    int    `json:"error_code"`
		Message string `json:"message"`
	}
	_ = json.Unmarshal(body, &failure) // a proxy's page has neither field
	switch {
	case failure.Code == subjectNotFound, failure.Code == versionNotFound, failure.Code == schemaNotFound:
		return errNotFound
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return fmt.Errorf("HTTP %d; %w", status, errDenied)
	case failure.Message == "":
		return statusError{status, http.StatusText(status)}
	}
	return statusError{status, fmt.Sprintf("%.300q", failure.Message)}
}

// statusError is a response with an unexpected status.
type statusError struct {
	status int
	text   string
}

func (e statusError) Error() string { return fmt.Sprintf("HTTP %d %s", e.status, e.text) }

// isUnsupported reports whether an error means that the registry will never serve a request, as opposed to an outage.
func isUnsupported(err error) bool {
	response, _ := errors.AsType[statusError](err)
	return errors.Is(err, errNotFound) || errors.Is(err, errDenied) || slices.Contains([]int{
		http.StatusBadRequest, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusUnprocessableEntity,
		http.StatusNotImplemented,
	}, response.status)
}
