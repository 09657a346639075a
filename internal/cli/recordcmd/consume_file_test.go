package recordcmd

import (
	"strings"
	"testing"
)

func TestConsumeWithAnApplicationsFile(t *testing.T) {
	f := consumeFlags{from: "earliest"}
	props := map[string]string{"isolation.level": "read_uncommitted", "group.id": "ledger", "fetch.min.bytes": "9"}
	warnings := f.applyFile(props, func(string) bool { return false })
	if !f.uncommitted || f.group != "" || len(warnings) != 1 || !strings.Contains(warnings[0], "--group") {
		t.Errorf("got %+v, %q", f, warnings)
	}
}
