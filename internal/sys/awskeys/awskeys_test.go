package awskeys

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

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
