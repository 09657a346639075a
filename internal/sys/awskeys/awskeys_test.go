package awskeys

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// The name of the session is part of the principal, which Amazon MSK does not let a connection change.
func TestWebIdentityKeepsItsSessionName(t *testing.T) {
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `<%[1]sResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><%[1]sResult><Credentials>
			<AccessKeyId>%s/%s/%s</AccessKeyId></Credentials></%[1]sResult></%[1]sResponse>`, r.FormValue("Action"),
			r.FormValue("WebIdentityToken"), r.FormValue("RoleArn"), r.FormValue("RoleSessionName"))
	}))
	defer sts.Close()
	for name, want := range map[string]string{"pod@east": "jwt/arn/pod@east", "": "jwt/arn/ottla"} {
		env := map[string]string{
			"AWS_ENDPOINT_URL_STS": sts.URL, "AWS_WEB_IDENTITY_TOKEN_FILE": "token", "AWS_ROLE_ARN": "arn",
			"AWS_ROLE_SESSION_NAME": name,
		}
		m := Machine{
			Getenv:   func(key string) string { return env[key] },
			ReadFile: func(string) ([]byte, error) { return []byte("jwt"), nil },
		}
		v, err := m.WebIdentity(&credentials.CredContext{Client: sts.Client(), Context: t.Context()})
		if err != nil || v.AccessKeyID != want {
			t.Errorf("the request was for %s, %v; want %s", v.AccessKeyID, err, want)
		}
	}
}

func TestKeysOutlastAFailedRenewal(t *testing.T) {
	for _, failure := range []error{io.EOF, errInstanceRole} {
		synctest.Test(t, func(t *testing.T) {
			var down error
			keys := NewCredentials(func(*credentials.CredContext) (credentials.Value, error) {
				return credentials.Value{AccessKeyID: "id", Expiration: time.Now().Add(time.Hour)}, down
			}, func() time.Duration { return time.Minute })
			expect := func(when string, works bool) {
				_, err := keys.GetWithContext(&credentials.CredContext{Context: t.Context()})
				if (err == nil) != works {
					t.Errorf("%v, %s: got the error %v", failure, when, err)
				}
			}
			expect("at first", true)
			down = failure
			time.Sleep(time.Hour - time.Second)
			expect("before the expiry", true)
			time.Sleep(2 * time.Second)
			expect("after the expiry", errors.Is(failure, errInstanceRole))
			keys.Expire()
			expect("after the store's rejection", false)
			down = nil
			expect("after the outage", true)
		})
	}
}
