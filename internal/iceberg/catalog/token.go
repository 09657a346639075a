package catalog

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/sys/listener"
)

const (
	sealBytes     = 32
	tokenLifetime = time.Hour
	maxFormBytes  = 64 << 10

	clientCredentialsGrant = "client_credentials"
	exchangeGrant          = "urn:ietf:params:oauth:grant-type:token-exchange"
	accessType             = "urn:ietf:params:oauth:token-type:access_token"

	useProvider = "set the client's oauth2-server-uri to the token endpoint of the cluster's identity provider"
)

// claims are the content of an access token. It holds the password, encrypted, because the brokers check each request
// as the user. A token is thus valid on every instance, ends with the password, and is worthless to forge.
type claims struct {
	User     string `json:"u"`
	Password string `json:"p"`
	Expires  int64  `json:"e"` // in seconds since 1970
}

func (h header) cipher() (cipher.AEAD, error) {
	block, err := aes.NewCipher(h.Seal)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func (h header) sealToken(c claims) (string, error) {
	aead, err := h.cipher()
	if err != nil {
		return "", err
	}
	return base64.RawURLEncoding.EncodeToString(aead.Seal(nil, nil, marshal(c), nil)), nil
}

func (h header) openToken(token string, now time.Time) (c claims, _ error) {
	aead, err := h.cipher()
	if err != nil {
		return c, err
	}
	data, err := base64.RawURLEncoding.DecodeString(token)
	if err == nil {
		data, err = aead.Open(nil, nil, data, nil)
	}
	if err != nil || json.Unmarshal(data, &c) != nil {
		return c, fail(errUnauthenticated, "Authentication failed: this catalog has not issued the token")
	}
	if now.Unix() >= c.Expires {
		return c, fail(errUnauthenticated, "Authentication failed: the token has expired")
	}
	return c, nil
}

// authenticate returns the sender of a request, whom the cluster has accepted.
func (c *Catalog) authenticate(r *http.Request) (caller, error) {
	if c.cfg.Users == nil {
		return caller{}, nil
	}
	token := listener.BearerOf(r)
	if token == "" || isJWT(token) && c.cfg.Users.TakesTokens() {
		return c.admit(r, c.cfg.Users.CallerOf(r))
	}
	// PyIceberg sends "Bearer None" if it has no token, also beside a client certificate.
	if !c.cfg.Users.TakesPasswords() || token == "None" {
		return c.login(r, "", "")
	}
	return c.loginWithToken(r, token)
}

// isJWT tells the token of an identity provider from a token of the catalog, which has no dots.
func isJWT(token string) bool { return strings.Contains(token, ".") }

// login checks a password. Without a name and a password, the caller is a guest.
func (c *Catalog) login(r *http.Request, name, password string) (caller, error) {
	by := httpauth.GuestOf(r)
	by.User = name
	by.Password = password
	return c.admit(r, by)
}

// admit checks a caller's credentials with the cluster.
func (c *Catalog) admit(r *http.Request, sender httpauth.Caller) (caller, error) {
	by := caller{users: c.cfg.Users, Caller: sender}
	err := by.require(r.Context(), httpauth.Permission{Level: httpauth.AnyUser})
	if err != nil && by.IsGuest() && c.cfg.Users.TakesPasswords() {
		return by, fail(errUnauthenticated,
			"Authentication is required: set the client's credential to USER:PASSWORD of a user of the cluster")
	}
	if err != nil && by.IsGuest() && c.cfg.Users.TakesTokens() {
		return by, fail(errUnauthenticated, "Authentication is required: %s", useProvider)
	}
	if errors.Is(err, errUnauthenticated) {
		c.cfg.Log.Info("HTTP authentication failed", "client", r.RemoteAddr) // the name may be a mistyped password
	}
	return by, err
}

func (c *Catalog) loginWithToken(r *http.Request, token string) (caller, error) {
	if isJWT(token) && c.cfg.Users.TakesTokens() { // only in a request to renew it
		return caller{}, errForeignToken()
	}
	s := c.opened() // the key never changes, so the state need not be current
	if s == nil {
		var err error
		if s, err = c.session(r.Context()); err != nil {
			return caller{}, err
		}
	}
	sealed, err := s.store.header().openToken(token, time.Now())
	if err != nil {
		return caller{}, err
	}
	return c.login(r, sealed.User, sealed.Password)
}

// errForeignToken rejects the renewal of an identity provider's token, which would let a login outlast its expiry.
func errForeignToken() error {
	return fail(errUnauthenticated, "The catalog cannot renew a token that it has not issued: %s", useProvider)
}

// grantee returns the user who requests a token.
func (c *Catalog) grantee(r *http.Request) (caller, error) {
	form := r.PostForm
	if _, _, basic := r.BasicAuth(); basic || !c.cfg.Users.TakesPasswords() {
		return c.authenticate(r)
	}
	if form.Get("grant_type") == exchangeGrant { // clients renew their tokens in this way
		return c.loginWithToken(r, form.Get("subject_token"))
	}
	return c.login(r, form.Get("client_id"), form.Get("client_secret"))
}

// serveToken is the OAuth2 token endpoint. Without authentication it issues tokens too, since some clients need one.
func (c *Catalog) serveToken(w http.ResponseWriter, r *http.Request) {
	reject := func(code int, name, description string) {
		respond(w, code, members{"error": name, "error_description": description})
	}
	w.Header().Set("Cache-Control", "no-store")
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	if err := r.ParseForm(); err != nil {
		reject(http.StatusBadRequest, "invalid_request", "the body must be a form of at most 64 KiB")
		return
	}
	if grant := r.PostForm.Get("grant_type"); grant != clientCredentialsGrant && grant != exchangeGrant {
		reject(http.StatusBadRequest, "unsupported_grant_type", "use the grant type "+clientCredentialsGrant)
		return
	}
	token, err := c.issueToken(r)
	switch {
	case errors.Is(err, errUnauthenticated):
		reject(http.StatusUnauthorized, "invalid_client", err.Error())
	case err != nil:
		c.respondError(w, r, err)
	default:
		respond(w, http.StatusOK, members{
			"access_token":      token,
			"token_type":        "bearer",
			"issued_token_type": accessType,
			"expires_in":        int(tokenLifetime.Seconds()),
		})
	}
}

func (c *Catalog) issueToken(r *http.Request) (string, error) {
	by, err := c.grantee(r)
	if err != nil {
		return "", err
	}
	if by.Token != "" {
		return "", errForeignToken()
	}
	s, err := c.session(r.Context())
	if err != nil {
		return "", err
	}
	expires := time.Now().Add(tokenLifetime).Unix()
	return s.store.header().sealToken(claims{User: by.User, Password: by.Password, Expires: expires})
}
