package webhook

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
)

// The values of auth.type.
const (
	bearer   = "bearer"
	basic    = "basic"
	github   = "github"
	stripe   = "stripe"
	standard = "standard-webhooks"
)

// authenticator checks requests in two steps, so that most bad ones are rejected before their body is read.
type authenticator struct {
	kind      string
	header    string // empty for the usual one
	secrets   [][]byte
	tolerance time.Duration
}

func newAuthenticator(c connect.Config) (a authenticator, problems []connect.Problem) {
	a = authenticator{
		kind:      c.String("auth.type"),
		header:    c.String("auth.header"),
		tolerance: c.Millis("auth.timestamp.tolerance.ms"),
	}
	for _, property := range []string{"auth.secret", "auth.previous.secret"} {
		secret := []byte(c.String(property))
		switch {
		case len(secret) == 0:
			continue
		case a.kind == basic:
			secret = append([]byte(c.String("auth.username")+":"), secret...)
		case a.kind == standard:
			var err error
			secret, err = base64.RawStdEncoding.DecodeString(strings.TrimRight(
				strings.TrimPrefix(string(secret), "whsec_"), "="))
			if err != nil || len(secret) == 0 {
				problems = append(problems, connect.Problem{
					Property: property,
					Message:  "a Standard Webhooks secret must be base64, optionally after whsec_",
				})
			}
		}
		a.secrets = append(a.secrets, secret)
	}
	return a, problems
}

// signature is what a request claims: that one of the candidates is the HMAC of prefix and its body.
type signature struct {
	prefix     string
	candidates [][]byte
}

// add ignores what cannot be a signature.
func (s *signature) add(candidate []byte, err error) {
	if err == nil && len(candidate) == sha256.Size {
		s.candidates = append(s.candidates, candidate)
	}
}

// checkHeaders returns the signature that the body must match, or nil if the request is already
// authenticated. Its errors are sent to the client.
func (a authenticator) checkHeaders(h http.Header, now time.Time) (*signature, error) {
	s := new(signature)
	timestamp := ""
	switch a.kind {
	case github:
		text, ok := strings.CutPrefix(h.Get(cmp.Or(a.header, "X-Hub-Signature-256")), "sha256=")
		if ok || a.header != "" {
			s.add(hex.DecodeString(text))
		}
	case stripe:
		for pair := range strings.SplitSeq(h.Get(cmp.Or(a.header, "Stripe-Signature")), ",") {
			if name, value, _ := strings.Cut(strings.TrimSpace(pair), "="); name == "t" {
				timestamp = value
			} else if name == "v1" {
				s.add(hex.DecodeString(value))
			}
		}
		s.prefix = timestamp + "."
	case standard:
		get := func(name string) string { return cmp.Or(h.Get("Webhook-"+name), h.Get("Svix-"+name)) }
		for versioned := range strings.FieldsSeq(cmp.Or(h.Get(a.header), get("Signature"))) {
			if text, ok := strings.CutPrefix(versioned, "v1,"); ok && get("Id") != "" {
				s.add(base64.StdEncoding.DecodeString(text))
			}
		}
		timestamp = get("Timestamp")
		s.prefix = get("Id") + "." + timestamp + "."
	default:
		return nil, a.checkCredential(h)
	}
	if len(s.candidates) == 0 {
		return nil, errors.New("the signature is missing or malformed")
	}
	seconds, err := strconv.ParseUint(timestamp, 10, 40)
	if a.kind != github && (err != nil || now.Sub(time.Unix(int64(seconds), 0)).Abs() > a.tolerance) {
		return nil, errors.New("the signature's timestamp is missing, too old or in the future")
	}
	return s, nil
}

func (a authenticator) checkCredential(h http.Header) error {
	text := h.Get(cmp.Or(a.header, "Authorization"))
	if scheme, rest, _ := strings.Cut(text, " "); strings.EqualFold(scheme, a.kind) {
		text = strings.TrimSpace(rest)
	} else if a.header == "" {
		text = ""
	}
	credential := []byte(text)
	if a.kind == basic {
		var err error
		if credential, err = base64.StdEncoding.DecodeString(text); err != nil {
			credential = nil
		}
	}
	// Comparing digests also hides the secret's length.
	given := sha256.Sum256(credential)
	valid := false
	for _, secret := range a.secrets {
		want := sha256.Sum256(secret)
		valid = hmac.Equal(given[:], want[:]) || valid
	}
	if !valid {
		return errors.New("the credentials are missing or invalid")
	}
	return nil
}

func (a authenticator) checkBody(s *signature, body []byte) error {
	valid := false
	for _, secret := range a.secrets {
		mac := hmac.New(sha256.New, secret)
		mac.Write([]byte(s.prefix))
		mac.Write(body)
		want := mac.Sum(nil)
		for _, candidate := range s.candidates {
			valid = hmac.Equal(candidate, want) || valid
		}
	}
	if !valid {
		return errors.New("the signature does not match")
	}
	return nil
}

// challenge returns the value of the WWW-Authenticate header. Some senders wait for it before they send a password.
func (a authenticator) challenge() string {
	switch a.kind {
	case basic:
		return `Basic realm="webhook"`
	case bearer:
		return "Bearer"
	}
	return "Signature"
}
