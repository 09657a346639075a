package bearer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

const (
	maxResponseBytes = 1 << 20
	// assumedLifetime applies to a token whose response states no usable expiry.
	assumedLifetime = 5 * time.Minute
)

// An IssuerError is an error response to a request for a token.
type IssuerError struct {
	Status            int
	Code, Description string // empty unless the response has the form of RFC 6749
}

func (e *IssuerError) Error() string {
	// Microsoft's descriptions have several lines.
	return strings.Join(strings.Fields(fmt.Sprintf("HTTP %d %s %.500s", e.Status, e.Code, e.Description)), " ")
}

// Temporary reports whether the issuer is overloaded or has failed, so that a retry may succeed.
func (e *IssuerError) Temporary() bool { return httpretry.Transient(e.Status) }

// A number is 0 unless its JSON is an integer, with or without quotes. Azure's metadata services send numbers as
// strings, and can send an empty string or a date with a valid token.
type number int64

func (n *number) UnmarshalJSON(text []byte) error {
	if value, err := strconv.ParseInt(strings.Trim(string(text), `"`), 10, 64); err == nil {
		*n = number(value)
	}
	return nil
}

type response struct {
	AccessToken string `json:"access_token"`
	ExpiresIn   number `json:"expires_in"`
	ExpiresOn   number `json:"expires_on"` // Unix time; Azure Container Apps sends only this
	Code        string `json:"error"`
	Description string `json:"error_description"`
}

// Request sends a request for a token, and parses the response. An error response is an *IssuerError.
func Request(client *http.Client, req *http.Request) (Token, error) {
	resp, err := client.Do(req)
	if err != nil {
		return Token{}, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return Token{}, err
	}
	var r response
	err = json.Unmarshal(body, &r)
	if resp.StatusCode != http.StatusOK {
		return Token{}, &IssuerError{Status: resp.StatusCode, Code: r.Code, Description: r.Description}
	}
	if err != nil || r.AccessToken == "" {
		return Token{}, errors.New("the response has no access token; check the issuer's address and any proxy")
	}
	return Token{Value: r.AccessToken, Lifetime: r.lifetime(time.Now())}, nil
}

func (r response) lifetime(now time.Time) time.Duration {
	if r.ExpiresIn > 0 {
		return time.Duration(r.ExpiresIn) * time.Second
	}
	if expiry := int64(r.ExpiresOn); expiry > now.Unix() {
		return time.Unix(expiry, 0).Sub(now)
	}
	return assumedLifetime
}
