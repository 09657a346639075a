package cli

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
)

func TestManyAlikeFindingsDoNotHideAnother(t *testing.T) {
	var all []admin.Finding
	for i := range 300 {
		all = append(all, admin.Finding{What: fmt.Sprintf("orders-%d is progressing, with a lag of %d.", i, 7*i)})
	}
	stalled := admin.Finding{What: "orders-300 is stalled."}
	got := shortenFindings(append(all, stalled))
	if len(got) != 8 || got[6] != stalled || !strings.Contains(got[7].What, "294 more") {
		t.Error(got)
	}
}
