package azure

import (
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

const maxErrorBytes = 64 << 10

// A responseError is an error response of the Blob service.
type responseError struct {
	status        int
	code, message string
}

func (e *responseError) Error() string {
	text := strings.TrimSpace(fmt.Sprintf("%.100s (HTTP %d)", e.code, e.status))
	if e.message == "" {
		return text
	}
	return fmt.Sprintf("%s: %.300s", text, e.message)
}

func hasCode(err error, codes ...string) bool {
	refusal, ok := errors.AsType[*responseError](err)
	return ok && slices.Contains(codes, refusal.code)
}

// readRefusal keeps only the code and the first line of the message. The other details can quote a signature.
func readRefusal(req *http.Request, resp *http.Response) *responseError {
	var body struct{ Code, Message string }
	data, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	_ = xml.Unmarshal(data, &body) // the response to HEAD has only the header, and a proxy's response has neither
	message, _, _ := strings.Cut(body.Message, "\n")
	signature := req.URL.Query().Get("sig")
	for _, secret := range []string{signature, url.QueryEscape(signature), tokenOf(req)} {
		if secret != "" { // a gateway may quote the request
			message = strings.ReplaceAll(message, secret, "[hidden]")
		}
	}
	return &responseError{
		status:  resp.StatusCode,
		code:    cmp.Or(resp.Header.Get("X-Ms-Error-Code"), body.Code),
		message: strings.TrimRight(message, ". "),
	}
}

func tokenOf(req *http.Request) string {
	return strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
}

// explain gives an error response its class and its likely remedy. It drops a rejected token, so that the retry
// requests a new token.
func (c *container) explain(req *http.Request, e *responseError) error {
	rejected, denied := c.credential.remedies()
	switch e.code {
	case "BlobNotFound":
		return objstore.ErrNotFound
	case "ContainerNotFound", "ContainerBeingDeleted":
		name := fmt.Sprintf("container %s in the account %s", c.cfg.Container, c.cfg.Account)
		return objstore.Permanent(objstore.MissingBucketError{Bucket: name, Cause: e})
	case "BlobImmutableDueToPolicy", "BlobImmutableDueToLegalHold",
		"UnauthorizedBlobOverwrite",          // a SAS that may create blobs, but not write them
		"SnapshotsPresent", "LeaseIdMissing": // Ottla takes neither, so the operator wants to keep the blob
		return fmt.Errorf("%w: %w", objstore.ErrLocked, e)
	case "AuthorizationPermissionMismatch", "AuthorizationResourceTypeMismatch", "AuthorizationServiceMismatch",
		"InsufficientAccountPermissions":
		return fmt.Errorf("%w to the container %s: %w; %s", objstore.ErrDenied, c.cfg.Container, e, denied)
	}
	if e.status == http.StatusUnauthorized || hasCode(e, "AuthenticationFailed", "InvalidAuthenticationInfo") {
		err := fmt.Errorf("%w; %s", e, rejected)
		if renewable, ok := c.credential.(identity); ok {
			renewable.tokens.Reject(tokenOf(req))
			return err
		}
		return objstore.Permanent(err)
	}
	if e.retriable() {
		return e
	}
	if remedy := c.remedy(e.code); remedy != "" {
		return objstore.Permanent(fmt.Errorf("%w; %s", e, remedy))
	}
	return objstore.Permanent(e)
}

// retriable includes throttling, which Azure reports as ServerBusy (503) or OperationTimedOut (500).
func (e *responseError) retriable() bool {
	// Azure can reject a read or a write with 409 while another node writes the same blob. Microsoft's library for Go
	// does not list these codes.
	if hasCode(e, "BlobModifiedWhileReading", "BlobHasBeenModified") {
		return true
	}
	return e.code == "Md5Mismatch" || httpretry.Transient(e.status)
}

func (c *container) remedy(code string) string {
	switch code {
	case "":
		return "the response is not from Azure Blob Storage, so check " + c.cfg.EndpointSetting + " and any proxy"
	case "ResourceNotFound", "InvalidUri":
		return "check the store's URL and " + c.cfg.EndpointSetting
	case "AuthorizationFailure", "AuthorizationSourceIPMismatch":
		rejected, _ := c.credential.remedies()
		return "allow this machine's network in the account's firewall, and " + rejected
	case "KeyBasedAuthenticationNotPermitted":
		return "remove the key or SAS, use a workload identity or a managed identity, and " + needsRole
	case "AccountRequiresHttps", "AuthorizationProtocolMismatch":
		return "use https:// in " + c.cfg.EndpointSetting
	case "BlobArchived", "BlobBeingRehydrated":
		return "rehydrate the blob from the archive tier, and remove the lifecycle rule that moved it there"
	case "BlobOperationNotSupported":
		return "a file that was written through the Data Lake API must be deleted before it can be replaced"
	}
	return ""
}
