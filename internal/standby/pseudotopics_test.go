package standby_test

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/pseudotopic"
)

// A standby cannot read its source's metadata log, so each translated kind has its own requests and its own code. This
// test makes sure that a kind cannot be listed as translated without a test of that code.
func TestEachTranslatedKindHasATest(t *testing.T) {
	tests := map[pseudotopic.Kind]func(*testing.T){
		pseudotopic.Erasures:      TestErasedRecordsDoNotReturn,
		pseudotopic.Gaps:          TestRestoredSourceIsCopiedOnlyByANewStandby,
		pseudotopic.FirstSchemaID: TestFailoverReusesNoIDOfAHostedRegistry,
	}
	for kind, row := range pseudotopic.All() {
		isTranslated := row.Standby == pseudotopic.Translated
		if hasTest := tests[kind] != nil; hasTest != isTranslated {
			t.Errorf("%s: translated is %v, but having a test is %v", row.Prefix, isTranslated, hasTest)
		}
	}
}
