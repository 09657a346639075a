package api

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// Bootstrap credentials authenticate controllers only until metadata exists, because they may have
// been deleted since.
func TestBootstrapCredentialsEndWithFirstMetadata(t *testing.T) {
	img := image.Empty()
	formatted := NewUser("node", config.ScramSHA256, "secret")
	u := &Users{Image: func() *image.Image { return img }, Formatted: []*record.UserScramCredentialRecord{formatted}}
	knows := func(want bool) {
		t.Helper()
		if _, ok := u.Credential("node", config.ScramSHA256); ok != want {
			t.Errorf("the formatted user may log in: %v, want %v", ok, want)
		}
	}
	apply := func(recs ...record.Metadata) {
		t.Helper()
		next, _, err := img.Apply(img.Offset()+1, 1, recs)
		if err != nil {
			t.Fatal(err)
		}
		img = next
	}
	knows(true)
	level := record.NewFeatureLevelRecord()
	level.Name = feature.MetadataVersion
	level.FeatureLevel = feature.MetadataLatest
	apply(level, formatted)
	knows(true)
	removed := record.NewRemoveUserScramCredentialRecord()
	removed.Name = formatted.Name
	removed.Mechanism = formatted.Mechanism
	apply(removed)
	knows(false)
}
