package cloud

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"ottla.dev/ottla/internal/sys/objstore/gcs"
)

// GoogleTokens returns the tokens for an Iceberg catalog with rest.auth.type=google. The properties have the names of
// Iceberg's GoogleAuthManager.
func (c Connector) GoogleTokens(properties map[string]string) (_ func(context.Context) (string, error), err error) {
	cfg := gcs.Config{
		Key:        []byte(properties["gcp.auth.credentials-json"]),
		Getenv:     c.Getenv,
		ReadFile:   c.ReadFile,
		NoMetadata: !c.mayUseMachine(),
	}
	if path := properties["gcp.auth.credentials-path"]; path != "" {
		if cfg.Key, err = c.ReadFile(path); err != nil {
			return nil, fmt.Errorf("cannot read gcp.auth.credentials-path: %w", err)
		}
	}
	if len(cfg.Key) == 0 {
		const remedy = "no Google credentials for the catalog: set the catalog property gcp.auth.credentials-json"
		u, err := url.Parse(properties["uri"])
		if err != nil || u.Scheme != "https" || !strings.HasSuffix(u.Hostname(), ".googleapis.com") {
			return nil, errors.New(remedy + "; " + staysInCloud)
		}
		if err := c.checkOffered(remedy, "GOOGLE_APPLICATION_CREDENTIALS"); err != nil {
			return nil, err
		}
	}
	return cfg.Tokens(strings.ReplaceAll(properties["gcp.auth.scopes"], ",", " "))
}
