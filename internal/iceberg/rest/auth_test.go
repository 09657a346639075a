package rest

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestGoogleLogin(t *testing.T) {
	tokens := func(context.Context) (string, error) { return "fresh", nil }
	c, err := New(map[string]string{"uri": "https://localhost", "rest.auth.type": "google"}, Options{
		GoogleTokens: func(map[string]string) (func(context.Context) (string, error), error) { return tokens, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	req := httptest.NewRequest(http.MethodGet, "/v1/config", nil)
	if err := c.authenticate(req, "", nil); err != nil || req.Header.Get("Authorization") != "Bearer fresh" {
		t.Errorf("got %v, %v", req.Header, err)
	}
}
