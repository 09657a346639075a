package feature

import (
	"slices"
	"testing"
)

// The expected levels are those of Apache Kafka 4.4's Feature.defaultLevel.
func TestOfRelease(t *testing.T) {
	for metadata, want := range map[int16][]Level{
		21: {{MetadataVersion, 21}},
		25: {{MetadataVersion, 25}, {GroupVersion, 1}, {TransactionVersion, 2}},
		28: {
			{MetadataVersion, 28},
			{EligibleLeaderVersion, 1},
			{GroupVersion, 1},
			{ShareVersion, 1},
			{TransactionVersion, 2},
		},
		MetadataLatest: Defaults(),
	} {
		if got := OfRelease(metadata); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", MetadataVersionName(metadata), got, want)
		}
	}
}
