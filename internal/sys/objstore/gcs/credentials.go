package gcs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google/externalaccount"
	"golang.org/x/oauth2/jwt"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/bearer"
	"ottla.dev/ottla/internal/text/textfile"
)

const (
	googleIssuer  = "https://oauth2.googleapis.com/token"
	storageScope  = "https://www.googleapis.com/auth/devstorage.read_write"
	platformScope = "https://www.googleapis.com/auth/cloud-platform"
)

// The types of credentials.
const (
	serviceAccount      = "service_account"
	authorizedUser      = "authorized_user"
	externalAccount     = "external_account"
	externalUser        = "external_account_authorized_user"
	impersonatedAccount = "impersonated_service_account"
)

// credentials is a file of Application Default Credentials. Package x/oauth2/google also parses such files, but links
// a client of the metadata server that has global state.
type credentials struct {
	Type     string `json:"type"`
	Universe string `json:"universe_domain"`
	TokenURI string `json:"token_uri"`

	// A service account.
	Email        string `json:"client_email"`
	PrivateKey   string `json:"private_key"`
	PrivateKeyID string `json:"private_key_id"`

	// A user.
	ClientID     string `json:"client_id"`
	ClientSecret string `json:"client_secret"`
	RefreshToken string `json:"refresh_token"`

	// Identity federation.
	Audience         string                            `json:"audience"`
	SubjectTokenType string                            `json:"subject_token_type"`
	ExchangeURL      string                            `json:"token_url"`
	SubjectSource    *externalaccount.CredentialSource `json:"credential_source"`
	WorkforceProject string                            `json:"workforce_pool_user_project"`

	// Impersonation.
	ImpersonationURL string       `json:"service_account_impersonation_url"`
	Delegates        []string     `json:"delegates"`
	Source           *credentials `json:"source_credentials"`
	Impersonation    struct {
		Seconds int `json:"token_lifetime_seconds"`
	} `json:"service_account_impersonation"`
}

func parseCredentials(file []byte) (*credentials, error) {
	text, err := textfile.Decode(file)
	if err != nil {
		return nil, err
	}
	c := new(credentials)
	if err := json.Unmarshal(text, c); err != nil {
		return nil, cmp.Or(textfile.JSONError(text), err)
	}
	return c, c.validate()
}

// parseUntrustedKey accepts only credentials whose use reads no file, runs no program and calls only Google.
func parseUntrustedKey(file []byte) (*credentials, error) {
	c, err := parseCredentials(file)
	if err != nil {
		return nil, err
	}
	const remedy = "is allowed only in the file that " + credentialsVariable + " names"
	if c.Type != serviceAccount && c.Type != authorizedUser {
		return nil, fmt.Errorf("the type %s %s; use a service account's key", c.Type, remedy)
	}
	switch c.TokenURI {
	case "", googleIssuer, "https://accounts.google.com/o/oauth2/token", "https://www.googleapis.com/oauth2/v4/token":
		return c, nil
	}
	return nil, errors.New("a token_uri other than " + googleIssuer + " " + remedy)
}

func (c *credentials) validate() error {
	if c.Universe != "" && c.Universe != "googleapis.com" {
		return fmt.Errorf("the universe_domain %q is not supported, only googleapis.com", c.Universe)
	}
	switch c.Type {
	case serviceAccount:
		block, _ := pem.Decode([]byte(c.PrivateKey))
		return c.require(block != nil && c.Email != "", "client_email, and a private_key in PEM format")
	case authorizedUser:
		return c.require(c.RefreshToken != "", "refresh_token")
	case externalUser:
		return c.require(c.RefreshToken != "" && c.ExchangeURL != "", "refresh_token and token_url")
	case externalAccount:
		return c.require(c.Audience != "" && c.SubjectSource != nil, "audience and credential_source")
	case impersonatedAccount:
		complete := c.Source != nil && c.ImpersonationURL != ""
		if err := c.require(complete, "source_credentials and service_account_impersonation_url"); err != nil {
			return err
		}
		return c.Source.validate()
	}
	return fmt.Errorf("unknown type %q; use a service account's JSON key, or a file that gcloud has written", c.Type)
}

func (c *credentials) require(present bool, fields string) error {
	if !present {
		return fmt.Errorf("the type %s needs %s", c.Type, fields)
	}
	return nil
}

// subjectFile returns the file with the token of an external account, or "".
func (c *credentials) subjectFile() string {
	switch c.Type {
	case externalAccount:
		return c.SubjectSource.File
	case impersonatedAccount:
		return c.Source.subjectFile()
	}
	return ""
}

// accessToken requests a token. Spaces separate several scopes.
func (c *credentials) accessToken(ctx context.Context, client *http.Client, scope string) (bearer.Token, error) {
	token, err := c.token(ctx, client, scope)
	if err == nil && token.AccessToken == "" {
		err = errors.New("the response has no token")
	}
	if rejection := new(oauth2.RetrieveError); errors.As(err, &rejection) {
		err = explainIssuer(rejection)
	}
	if err != nil {
		return bearer.Token{}, fmt.Errorf("cannot get a Google access token for %s: %w", cmp.Or(c.Email, c.Type), err)
	}
	return expiring(token.AccessToken, token.Expiry), nil
}

func explainIssuer(rejection *oauth2.RetrieveError) error {
	var body struct {
		Code        string `json:"error"`
		Description string `json:"error_description"`
	}
	_ = json.Unmarshal(rejection.Body, &body) // the status is enough for a body of another form
	err := &bearer.IssuerError{Status: rejection.Response.StatusCode, Code: body.Code, Description: body.Description}
	if err.Temporary() {
		return err
	}
	return objstore.Permanent(fmt.Errorf("%w; check that the key or login is valid, and this machine's clock", err))
}

func (c *credentials) token(ctx context.Context, client *http.Client, scope string) (*oauth2.Token, error) {
	ctx = context.WithValue(ctx, oauth2.HTTPClient, client)
	issuer := cmp.Or(c.TokenURI, googleIssuer)
	switch c.Type {
	case serviceAccount:
		config := jwt.Config{
			Email:        c.Email,
			PrivateKey:   []byte(c.PrivateKey),
			PrivateKeyID: c.PrivateKeyID,
			Scopes:       []string{scope},
			TokenURL:     issuer,
		}
		return config.TokenSource(ctx).Token() // only the client's timeout ends this request
	case authorizedUser:
		return c.refresh(ctx, oauth2.Endpoint{TokenURL: issuer, AuthStyle: oauth2.AuthStyleInParams})
	case externalUser:
		return c.refresh(ctx, oauth2.Endpoint{TokenURL: c.ExchangeURL, AuthStyle: oauth2.AuthStyleInHeader})
	case externalAccount:
		return c.exchange(ctx)
	}
	return c.impersonate(ctx, client, scope)
}

func (c *credentials) refresh(ctx context.Context, issuer oauth2.Endpoint) (*oauth2.Token, error) {
	config := oauth2.Config{ClientID: c.ClientID, ClientSecret: c.ClientSecret, Endpoint: issuer}
	return config.TokenSource(ctx, &oauth2.Token{RefreshToken: c.RefreshToken}).Token()
}

// exchange trades the token of another identity provider for Google's (Workload Identity Federation).
func (c *credentials) exchange(ctx context.Context) (*oauth2.Token, error) {
	source, err := externalaccount.NewTokenSource(ctx, externalaccount.Config{
		Audience:                 c.Audience,
		SubjectTokenType:         c.SubjectTokenType,
		TokenURL:                 c.ExchangeURL,
		ClientID:                 c.ClientID,
		ClientSecret:             c.ClientSecret,
		CredentialSource:         c.SubjectSource,
		Scopes:                   []string{platformScope},
		WorkforcePoolUserProject: c.WorkforceProject,

		ServiceAccountImpersonationURL:             c.ImpersonationURL,
		ServiceAccountImpersonationLifetimeSeconds: c.Impersonation.Seconds,
	})
	if err != nil {
		return nil, objstore.Permanent(err)
	}
	return source.Token()
}

// impersonate calls generateAccessToken of the IAM Credentials API with a token of the source credentials.
func (c *credentials) impersonate(ctx context.Context, client *http.Client, scope string) (*oauth2.Token, error) {
	source, err := c.Source.token(ctx, client, platformScope)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(struct {
		Scope     []string `json:"scope"`
		Delegates []string `json:"delegates,omitempty"`
	}{strings.Fields(scope), c.Delegates})
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.ImpersonationURL, bytes.NewReader(body))
	if err != nil {
		return nil, objstore.Permanent(err)
	}
	req.Header.Set("Content-Type", jsonType)
	source.SetAuthHeader(req)
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, explainImpersonation(resp)
	}
	var result struct {
		AccessToken string
		ExpireTime  time.Time
	}
	err = json.NewDecoder(io.LimitReader(resp.Body, maxCredentialsBytes)).Decode(&result)
	return &oauth2.Token{AccessToken: result.AccessToken, Expiry: result.ExpireTime}, err
}

// explainImpersonation returns no apiError, whose status 404 a caller would take for the store's.
func explainImpersonation(resp *http.Response) error {
	e, err := readError(resp)
	if err != nil {
		return err
	}
	rejection := &bearer.IssuerError{Status: e.status, Description: e.message}
	if rejection.Temporary() {
		return rejection
	}
	return objstore.Permanent(fmt.Errorf("%w; the source credentials need the role "+
		"roles/iam.serviceAccountTokenCreator on the service account", rejection))
}
