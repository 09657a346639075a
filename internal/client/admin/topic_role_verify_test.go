package admin

import "testing"

func TestARecordOfAVerificationIdentifiesTheStatusTopic(t *testing.T) {
	for _, key := range []string{"status-verify-run-db", "status-verify-result-db", "status-verify-cancel-db"} {
		if got := RoleByRecord([]byte(key), []byte(`{"id":"1"}`)); got != ConnectStatusTopic {
			t.Errorf("%s: got the role %v", key, got)
		}
	}
}
