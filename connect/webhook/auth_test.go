package webhook

import (
	"net/http"
	"testing"
	"time"

	"ottla.dev/ottla/connect/connecttest"
)

// The signatures are those that Stripe's and Standard Webhooks' Python libraries and OpenSSL compute.
func TestAuthentication(t *testing.T) {
	const (
		key         = "whsec_dGVzdA=="
		body        = `{"id":1}`
		plain       = "4778398e81a5c800cd3da4aae13ebf8776637e8d623ee397c04cdef730fdd1f0"
		timestamped = "7f4ba6725dd1a8f8ed4e7c1bf2ddca98c3c538cfae8458d5e282fb1e269933c0"
		withID      = "v1,RIf75OrRgarkL3jCHqBmVzzWVW9WsurCX9YKNCezQm0="
	)
	signed := time.Unix(1700000000, 0)
	for _, c := range []struct {
		kind, header string
		headers      []string
	}{
		{bearer, "", []string{"Authorization", "bearer " + key}},
		{bearer, "X-Gitlab-Token", []string{"X-Gitlab-Token", key}},
		{basic, "", []string{"Authorization", "Basic dTp3aHNlY19kR1Z6ZEE9PQ=="}},
		{github, "", []string{"X-Hub-Signature-256", "sha256=" + plain}},
		{github, "X-Gitea-Signature", []string{"X-Gitea-Signature", plain}},
		{stripe, "", []string{"Stripe-Signature", "t=1700000000,v1=" + plain + ",v0=" + plain + ",v1=" + timestamped}},
		{
			standard,
			"",
			[]string{
				"Webhook-Id", "msg_1", "Webhook-Timestamp", "1700000000", "Webhook-Signature", "v1a,AAAA " + withID,
			},
		},
		{standard, "", []string{"Svix-Id", "msg_1", "Svix-Timestamp", "1700000000", "Svix-Signature", withID}},
	} {
		accepts := func(secret, previous, body string, now time.Time, headers []string) bool {
			a, problems := newAuthenticator(connecttest.Env(t, config(), properties(
				"auth.type", c.kind, "auth.header", c.header, "auth.username", "u", "auth.secret", secret,
				"auth.previous.secret", previous)).Config)
			equal(t, problems, "[]")
			h := http.Header{}
			for i := 0; i < len(headers); i += 2 {
				h.Set(headers[i], headers[i+1])
			}
			signature, err := a.checkHeaders(h, now)
			return err == nil && (signature == nil || a.checkBody(signature, []byte(body)) == nil)
		}
		check := func(what string, got, want bool) {
			if got != want {
				t.Errorf("%v, %s: accepted is %v", c, what, got)
			}
		}
		hasTime := c.kind == stripe || c.kind == standard
		check("valid", accepts(key, "", body, signed, c.headers), true)
		check("previous secret", accepts("AAAA", key, body, signed, c.headers), true)
		check("other secret", accepts("AAAA", "", body, signed, c.headers), false)
		check("no headers", accepts(key, "", body, signed, nil), false)
		check("other body", accepts(key, "", body+" ", signed, c.headers), c.kind == bearer || c.kind == basic)
		check("old", accepts(key, "", body, signed.Add(301*time.Second), c.headers), !hasTime)
		check("future", accepts(key, "", body, signed.Add(-301*time.Second), c.headers), !hasTime)
		for i := 1; i < len(c.headers); i += 2 {
			changed := append([]string(nil), c.headers...)
			changed[i] = changed[i][:len(changed[i])-1] + "1"
			check("changed "+changed[i-1], accepts(key, "", body, signed, changed), c.headers[i] == changed[i])
		}
	}
}
