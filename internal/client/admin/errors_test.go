package admin

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

func TestSuggestedCommandsQuoteNames(t *testing.T) {
	if err := GroupError("a; id", kerr.NonEmptyGroup); !strings.Contains(err.Error(), "ottla group describe 'a; id'") {
		t.Error(err)
	}
}
