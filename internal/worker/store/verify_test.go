package store

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestStoredVerificationsOfVersion1(t *testing.T) {
	s := newStatuses()
	for key, value := range map[string]string{
		"status-verify-run-shop":    `{"id":"b","state":"running","started":2,"member":"m","taken":true}`,
		"status-verify-result-shop": `{"id":"a","state":"different","started":1,"equal":9,"different":1}`,
		"status-verify-cancel-shop": `{"id":"b"}`,
	} {
		if !s.applyVerify(&kgo.Record{Key: []byte(key), Value: []byte(value)}) {
			t.Fatalf("the key %s is unknown", key)
		}
	}
	got := s.Verifications("shop")
	if got.Run.Member != "m" || !got.Run.Taken || got.Canceled != "b" {
		t.Errorf("got the run %+v, and %q as canceled", got.Run, got.Canceled)
	}
	if r := got.Result; r.ID != "a" || r.State != "different" || r.Equal != 9 || r.Different != 1 {
		t.Errorf("got the result %+v", r)
	}
}
