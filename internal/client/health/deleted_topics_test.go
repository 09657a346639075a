package health

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/condition"
)

func TestAFailedViewIsAdvisedToUndeleteFirst(t *testing.T) {
	const drop = "; drop the view sold, and create it again"
	for cause, want := range map[string]string{
		"topic orders was deleted and created again, and the view still has the rows of the old one": "orders",
		"the topic of the view does not exist":                                                       "sold",
	} {
		view := condition.Part{
			Kind: condition.View, Name: "sold", State: condition.Failed, Cause: "it has failed: " + cause + drop,
		}
		found := partHealth(clusterWithParts([]condition.Part{view}))
		if len(found) != 1 || !strings.HasSuffix(found[0].What, cause) ||
			!strings.Contains(found[0].Fix, "`ottla topic undelete "+want+"`") ||
			!strings.HasSuffix(found[0].Fix, "otherwise drop the view sold, and create it again") {
			t.Errorf("%s: got %+v", cause, found)
		}
	}
}
