package rest

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

const (
	signingAlgorithm   = "AWS4-HMAC-SHA256"
	defaultSigningName = "execute-api"
	sessionTokenHeader = "X-Amz-Security-Token" //nolint:gosec // the name of a header
	// relocatedAuthorization carries a bearer token beside a signature, as in Iceberg's Java library.
	relocatedAuthorization = "Original-Authorization"
)

// An awsKey is the key of an AWS identity.
type awsKey struct {
	AccessKeyID, SecretAccessKey, SessionToken string
}

// A signer signs requests with AWS Signature Version 4. The signer of the S3 client does not serve here: all
// services but S3 escape the path twice, and the paths of catalogs have escaped ARNs and namespace separators.
type signer struct {
	keys            awsKey
	region, service string
}

func (c *Client) signer(ctx context.Context) (signer, error) {
	s := signer{
		keys: awsKey{
			AccessKeyID:     c.properties["rest.access-key-id"],
			SecretAccessKey: c.properties["rest.secret-access-key"],
			SessionToken:    c.properties["rest.session-token"],
		},
		region:  cmp.Or(c.properties["rest.signing-region"], c.properties["client.region"], regionOf(c.settings.uri)),
		service: cmp.Or(c.properties["rest.signing-name"], defaultSigningName),
	}
	var err error
	switch {
	case s.region == "":
		err = errors.New("SigV4 needs a region: set the catalog property rest.signing-region")
	case s.keys.AccessKeyID != "":
	case c.options.AWSCredentials == nil:
		err = errors.New("SigV4 needs keys: set the catalog properties rest.access-key-id and rest.secret-access-key")
	default:
		s.keys.AccessKeyID, s.keys.SecretAccessKey, s.keys.SessionToken, err = c.options.AWSCredentials(ctx)
	}
	return s, err
}

// regionOf returns the region in a URL such as https://glue.eu-west-1.amazonaws.com/iceberg.
func regionOf(uri string) string {
	u, err := url.Parse(uri)
	if err != nil {
		return ""
	}
	labels := strings.Split(u.Hostname(), ".")
	if i := slices.Index(labels, "amazonaws"); i >= 2 {
		return labels[i-1]
	}
	return ""
}

func (s signer) sign(req *http.Request, payload []byte, now time.Time) {
	if bearer := req.Header.Get("Authorization"); bearer != "" {
		req.Header.Set(relocatedAuthorization, bearer)
	}
	if s.keys.SessionToken != "" {
		req.Header.Set(sessionTokenHeader, s.keys.SessionToken)
	}
	req.Header.Set("X-Amz-Content-Sha256", hexHash(payload))
	timestamp := now.UTC().Format("20060102T150405Z")
	req.Header.Set("X-Amz-Date", timestamp)

	request, signedHeaders := canonicalRequest(req, payload)
	date, _, _ := strings.Cut(timestamp, "T")
	scope := []string{date, s.region, s.service, "aws4_request"}
	key := []byte("AWS4" + s.keys.SecretAccessKey)
	for _, part := range scope {
		key = keyedHash(key, part)
	}
	scopeText := strings.Join(scope, "/")
	toSign := strings.Join([]string{signingAlgorithm, timestamp, scopeText, hexHash([]byte(request))}, "\n")
	req.Header.Set("Authorization", fmt.Sprintf("%s Credential=%s/%s, SignedHeaders=%s, Signature=%x",
		signingAlgorithm, s.keys.AccessKeyID, scopeText, signedHeaders, keyedHash(key, toSign)))
}

func canonicalRequest(req *http.Request, payload []byte) (request, signedHeaders string) {
	headers := map[string]string{"host": req.URL.Host}
	for name := range req.Header {
		lower := strings.ToLower(name)
		if lower == "content-type" || strings.HasPrefix(lower, "x-amz-") {
			headers[lower] = strings.Join(strings.Fields(req.Header.Get(name)), " ")
		}
	}
	names := slices.Sorted(maps.Keys(headers))
	var headerLines strings.Builder
	for _, name := range names {
		fmt.Fprintf(&headerLines, "%s:%s\n", name, headers[name])
	}
	path := strings.ReplaceAll(escape(req.URL.EscapedPath()), "%2F", "/")
	query := strings.ReplaceAll(req.URL.Query().Encode(), "+", "%20")
	signedHeaders = strings.Join(names, ";")
	lines := []string{req.Method, path, query, headerLines.String(), signedHeaders, hexHash(payload)}
	return strings.Join(lines, "\n"), signedHeaders
}

func hexHash(data []byte) string {
	return fmt.Sprintf("%x", sha256.Sum256(data))
}

func keyedHash(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}
