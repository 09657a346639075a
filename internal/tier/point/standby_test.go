package point

import (
	"bytes"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

func TestPointLacksThePasswordsOfStandbys(t *testing.T) {
	edit := mirror.NewEdit(image.Empty())
	edit.SetStandby(mirror.Standby{Name: "dr", Client: map[string]string{"sasl.password": "hunter2"}})
	img, err := image.Load(0, 1, slices.Values(edit.Records()))
	if err != nil {
		t.Fatal(err)
	}
	public, secret, found := EncodeMetadata(img)
	if bytes.Contains(public, []byte("hunter2")) || len(secret) > 0 || found.Count() > 0 {
		t.Errorf("public %q, secret %q, %+v", public, secret, found)
	}
}
