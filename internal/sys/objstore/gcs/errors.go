package gcs

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

const (
	maxErrorBytes = 64 << 10
	checkEndpoint = "check that the endpoint is a Cloud Storage server, and any proxy in front of it"
)

// errChecksum means that data was corrupted between this process and the store.
var errChecksum = errors.New("CRC32C mismatch")

// An apiError is an error response.
type apiError struct {
	status  int
	reason  string // such as "notFound"; empty for a download, whose errors are plain text
	message string
}

func (e apiError) Error() string {
	return strings.Join(strings.Fields(fmt.Sprintf("%s (HTTP %d): %.1500s", e.reason, e.status, e.message)), " ")
}

func (e apiError) mentions(lowercase string) bool {
	return strings.Contains(strings.ToLower(e.message), lowercase)
}

// response returns the error response in err, or the zero value for another error.
func response(err error) (e apiError) {
	errors.As(err, &e)
	return e
}

// readError fails if the body is incomplete, because the message decides the class of an error.
func readError(resp *http.Response) (apiError, error) {
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	if err != nil {
		return apiError{}, fmt.Errorf("reading a response with HTTP status %d: %w", resp.StatusCode, err)
	}
	var body struct {
		Error struct {
			Message string
			Errors  []struct{ Reason string }
		}
	}
	e := apiError{status: resp.StatusCode, message: strings.TrimSpace(string(text))}
	if json.Unmarshal(text, &body) == nil && body.Error.Message != "" {
		e.message = body.Error.Message
	}
	if len(body.Error.Errors) > 0 {
		e.reason = body.Error.Errors[0].Reason
	}
	// The error page of a proxy is long, and may repeat the secret URL of an upload.
	if e.message == "" || strings.HasPrefix(e.message, "<") {
		e.message = http.StatusText(e.status)
	}
	e.message = strings.TrimSuffix(e.message, ".")
	return e, nil
}

// explain gives an error response its class and the likely remedy. It takes the status 404 for a missing bucket, so a
// request for an object passes its error on to explainMissing.
func (b *bucket) explain(e apiError) error {
	remedy := ""
	switch {
	case httpretry.Transient(e.status), e.reason == "rateLimitExceeded", e.reason == "userRateLimitExceeded":
		return e
	// A conflict (409) is a concurrent change of the object. A backendError during an upload can have the status 410.
	case e.reason == "conflict", e.reason == "backendError":
		return e
	case e.status == http.StatusUnauthorized && b.tokens != nil: // the retry has a new token
		return fmt.Errorf("%w; check that the Google credentials have not expired or been revoked", e)
	case e.status == http.StatusUnauthorized:
		remedy = "; the request was anonymous, so configure Google credentials, and unset " + emulatorVariable
	case e.status == http.StatusForbidden:
		return b.explainForbidden(e)
	case e.status == http.StatusBadRequest && e.mentions("crc32c"):
		return fmt.Errorf("%w: %w", errChecksum, e)
	case e.status == http.StatusNotFound:
		return objstore.Permanent(objstore.MissingBucketError{Bucket: "bucket " + b.name, Cause: e})
	case e.status < http.StatusBadRequest:
		remedy = "; " + checkEndpoint
	}
	return objstore.Permanent(fmt.Errorf("%w%s", e, remedy))
}

func (b *bucket) explainForbidden(e apiError) error {
	remedy := "the credentials need the role roles/storage.objectUser on the bucket " + b.name
	switch {
	// A hold can have the reason "forbidden", like a missing permission. Only the message differs.
	case e.reason == "retentionPolicyNotMet", e.reason == "objectUnderActiveHold", e.mentions("cannot be deleted"):
		return fmt.Errorf("%w: %w", objstore.ErrLocked, e)
	case e.reason == "accountDisabled", e.mentions("billing account"):
		return objstore.Permanent(e)
	case e.reason == "insufficientPermissions", e.mentions("scope(s)"), e.mentions("authentication scopes"):
		// By default, the token of a Compute Engine instance can only read, whatever roles its account has.
		remedy = "give the instance or node pool the access scope cloud-platform; " + remedy
	case e.mentions("cloud kms"):
		remedy = "the project's Cloud Storage service agent needs the role " +
			"roles/cloudkms.cryptoKeyEncrypterDecrypter on the key"
	case e.mentions("serviceusage.services.use"):
		remedy = "the credentials need the role roles/serviceusage.serviceUsageConsumer in the billed project"
	}
	return fmt.Errorf("%w: %w; %s", objstore.ErrDenied, e, remedy)
}
